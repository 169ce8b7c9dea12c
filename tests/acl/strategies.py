"""Hypothesis strategies for the rules of policies."""

import json
from typing import Any

from hypothesis import strategies as st

from txconsul.acl.resource_types import CLUSTER_WIDE, NAMED

#: Names with common prefixes.
NAMES = ("", "a", "ab", "a/", "a/b", "a/b/c", "b", "web", "web-api")
#: C{(resource, name, verb)}: all permissions for these names.
QUESTIONS = tuple(
    [(about, "", verb) for about in CLUSTER_WIDE for verb in ("read", "write")]
    + [(about, name, verb) for about in (*NAMED, "intention") for name in (*NAMES, "*") for verb in ("read", "write")]
    + [("key", name, verb) for name in NAMES for verb in ("list", "write-prefix")]
)

_KINDS = st.sampled_from([kind for name in NAMED for kind in (name, f"{name}_prefix")])
_VERBS = st.sampled_from(["read", "write", "deny"])


def _said(kind: str, name: str, verb: str, intentions: str) -> str:
    more = f' intentions = "{intentions}"' if intentions and kind.startswith("service") else ""
    return f'{kind} "{name}" {{ policy = "{verb}"{more} }}'


_RULE = st.builds(_said, _KINDS, st.sampled_from(NAMES), _VERBS, _VERBS | st.just("")) | st.builds(
    _said,
    st.sampled_from(["key", "key_prefix"]),
    st.sampled_from(NAMES),
    st.sampled_from(["list", "READ"]),
    st.just(""),
)
_CLUSTER_WIDE = st.dictionaries(st.sampled_from(CLUSTER_WIDE), _VERBS, max_size=3).map(
    lambda said: [f'{about} = "{verb}"' for about, verb in said.items()]
)
#: Valid rules of a policy.
valid_rules: st.SearchStrategy[str] = st.builds(
    lambda rules, more: "\n".join([*rules, *more]), st.lists(_RULE, max_size=7), _CLUSTER_WIDE
)

# ---- texts that are mostly invalid ----

_VALUE = st.sampled_from(['"read"', '"write"', '"deny"', '"list"', '"READ"', '"x"', '""', "3"]) | st.sampled_from(
    ["true", "1.5", '["read"]', "{}", "<<E\nread\nE\n"]
)
_LABEL = st.sampled_from(['"a"', '""', "a", '"a/b"', "policy", '"POLICY"'])
_ANY_KIND = _KINDS | st.sampled_from(["KEY", "Service", "identity", "pantry"])
_ARGUMENTS = st.lists(
    st.builds(
        "{} = {}".format, st.sampled_from(["policy", "policy", "Policy", '"policy"', "intentions", "color"]), _VALUE
    ),
    max_size=3,
)
_BODY = st.builds(lambda arguments: f"{{ {' '.join(arguments)} }}", _ARGUMENTS)
_STATEMENT = st.one_of(
    st.builds("{} {} {}".format, _ANY_KIND, _LABEL, _BODY),
    st.builds("{} = {}".format, st.sampled_from([*CLUSTER_WIDE, "ACL"]), _VALUE),
    st.builds("{} = {{ {} = {} }}".format, _ANY_KIND, _LABEL, _BODY),
    st.builds("{} {{ {} {} {} {} }}".format, _ANY_KIND, _LABEL, _BODY, _LABEL, _BODY),
    st.builds("{} = [{}]".format, _ANY_KIND, _BODY),
    st.builds("{} {}".format, _ANY_KIND, _BODY),
    st.builds("{} {} {} {}".format, _ANY_KIND, _LABEL, _LABEL, _BODY),
    st.builds("{} {} = {}".format, _ANY_KIND, _LABEL, _VALUE),
    st.builds("{} = {}".format, _ANY_KIND, _VALUE),
    st.builds("{} {} {}".format, st.sampled_from(CLUSTER_WIDE), _LABEL, _BODY),
)
_JSON_VALUE: st.SearchStrategy[Any] = st.sampled_from(
    ["read", "write", "list", "x", "", 3, True, None, 1.5, ["read"], {}]
)
_JSON_BODY = st.dictionaries(st.sampled_from(["policy", "Policy", "intentions"]), _JSON_VALUE, max_size=2)
_JSON_BLOCK = st.dictionaries(
    st.sampled_from(["a", "", "a/b", "policy"]), _JSON_BODY | st.lists(_JSON_BODY, max_size=2) | _JSON_VALUE, max_size=2
)
_JSON = st.fixed_dictionaries(
    {},
    optional={
        "acl": _JSON_VALUE,
        "mesh": _JSON_VALUE,
        "key": _JSON_BLOCK | st.lists(_JSON_BLOCK, max_size=2) | _JSON_VALUE,
        "service_prefix": _JSON_BLOCK | st.lists(_JSON_BLOCK, max_size=2),
        "identity": _JSON_BLOCK,
    },
).map(json.dumps)
#: Texts in HCL or JSON, most of which are not valid rules.
rule_texts: st.SearchStrategy[str] = st.lists(_STATEMENT, max_size=3).map("\n".join) | _JSON
