"""Make templates of prepared queries: ordinary and damaged ones, and those with odd numbers or extreme shapes."""

from random import Random

from txconsul.records.catalog.prepared_queries import PreparedQuery, QueryTemplateOptions, ServiceQuery

_NUMBER_PARTS = (
    ("", "", "-", "+"),
    ("", "", "0x", "0x", "0", "0b", "0o"),
    ("", "0", "1", "1", "17", "1_0", "_", "f", "9" * 19, "1" * 400, "inf", "\u0131nf", "NaN", "\u0663"),
    ("", "", ".", ".5"),
    ("", "", "e3", "e999", "p1", "p9999", "p-9999", "p"),
)
_TERMS = ("0", "1", "2", "7", "0.0", "2.5", '"1"', "9223372036854775807")
_OTHER_TERMS = ("true", "name.full", "name.suffix", "agent.segment", "match(1)", "match()", "x", "name.full[0]")
_OPERATORS = (*"+-*/%+-*<>", "==", "!=", "<=", ">=", "&&", "||")
_ATOMS = (*"aabb1.^$", "", r"\b", r"\d", r"\PL", r"\x{10FFFF}", r"\Qa.\E", "(?i)", "(?U)", "\u00df")
_MEMBERS = (*"abK1", "a-c", "b-z", "0-b", r"\W", r"\d", r"\p{Lu}", r"\PL", r"\p{Any}", r"\P{Any}", "[:^lower:]", "[:")
_REPEATS = ("*", "+", "?", "*?", "+?", "??", "{0}", "{1}", "{2}", "{0,}", "{2,}", "{1,3}", "{40}")


def template(text: str = "web", regexp: str = "", name: str = "q") -> PreparedQuery:
    """Return a template for a service. Its tag shows the first groups of the match."""
    return PreparedQuery(
        id="00000001-aaaa-4aaa-8aaa-000000000000",
        name=name,
        template=QueryTemplateOptions(type="name_prefix_match", regexp=regexp),
        service=ServiceQuery(service=text, tags=("${match(0)},${match(1)},${match(2)}",)),
    )


def formula_of_height(height: int) -> str:
    """Return a formula with the value 1, whose syntax tree has this height; at most 760."""
    groups, rest = divmod(height - 2, 40)
    operations = ["*1"] * 20 + ["+0"] * 20
    return "${" + "(" * groups + "1" + ("".join(operations) + ")") * groups + "".join(operations[:rest]) + "}"


def pattern_of_height(height: int, repeat: str = "?") -> str:
    """Return a regular expression without groups, whose syntax tree has this height."""
    return "a" + f"(?i){repeat}" * (height - 1)


def random_name(random: Random) -> str:
    """Return a short name of the letters that the regular expressions have."""
    return "".join(random.choices("aaabbbAk1-\u212a\u00df", k=random.randint(1, 6)))


def random_template(random: Random) -> PreparedQuery:
    """Return a template with a random formula, a random regular expression, or an extreme shape."""
    share = random.random()
    if share < 0.04:
        return _extreme_template(random)
    if share < 0.5:
        return template(regexp=_damage(random, _pattern(random, 4)), name=random_name(random))
    formula = _formula(random, random.randint(1, 4))
    return template(_damage(random, "${" + formula + "}"), "(.*)", random.choice(("1", _number(random))))


def _damage(random: Random, text: str) -> str:
    if random.random() < 0.85:
        return text
    at = random.randint(0, len(text))
    return text[:at] + random.choice(("", *'${}()[]"\\?:*\n\udcff')) + text[at + random.randint(0, 1) :]


def _number(random: Random) -> str:
    return "".join(map(random.choice, _NUMBER_PARTS))


def _formula(random: Random, depth: int) -> str:
    if depth == 0 or random.random() < 0.2:
        return random.choice((*_TERMS, random.choice(_OTHER_TERMS), f'"{_number(random)}" * 1.0'))
    a, b, c = [_formula(random, depth - 1) for _ in range(3)]
    both = f"{a} {random.choice(_OPERATORS)} {b}"
    others = (f"-{a}", f"!{a}", f"{a} ? {b} : {c}", f"{a} < 2 ? {b} : {c}", f'"${{{a}}}1"', f"match({a})")
    return random.choice((both, f"({both})", random.choice(others)))


def _pattern(random: Random, depth: int) -> str:
    if depth == 0 or random.random() < 0.15:
        members = "".join(random.choices(_MEMBERS, k=random.randint(1, 4)))
        return random.choice((*random.choices(_ATOMS, k=3), f"[{members}]", f"[^{members}]"))
    a, b, repeat = _pattern(random, depth - 1), _pattern(random, depth - 1), random.choice(_REPEATS)
    return random.choice((a + b, a + b, f"{a}|{b}", f"({a})", f"({a}){repeat}", f"(?i:{a}|{b}){repeat}"))


def _extreme_template(random: Random) -> PreparedQuery:
    size, depth = random.randint(2, 760), random.randint(10, 62)
    start, end = random.choice((("(", ")"), ('"${', '}"'), ("-", ""), ("1+2*(", ")"), ("true?1:", ""), ("1*1+", "")))
    stacked = pattern_of_height(2 * size, random.choice(_REPEATS))
    return random.choice(
        (
            template(formula_of_height(size)),
            template("${" + start * depth + "1" + end * depth + "}"),
            template(regexp=stacked),
            template(regexp=f"({stacked}){random.choice(_REPEATS)}"),
            template(regexp="(a|b" * depth + (")" + random.choice(_REPEATS)) * depth),
            template(regexp="[" + random.choice(_MEMBERS) * size + "]x", name="-" * size),
            template(regexp="(" + "|" * size + ")x", name="a" * size),
        )
    )
