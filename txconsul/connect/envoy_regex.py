"""
Decides whether Envoy can compile a regular expression. Envoy uses RE2, whose syntax is Go's.

Departures, on the safe side: the size of the program is an upper estimate, C{\\C} is refused, and so are expressions
that are too long or too deeply nested to be parsed quickly.

Source: RE2's syntax page. The numbers of instructions were measured with RE2.
"""

from __future__ import annotations

from functools import lru_cache

from txconsul.language.regexp.syntax import Anchor, BadRegexp, CaptureGroup, Chars, ClassMembers, Node, Repeat, parse

#: The longest expression, in characters.
LENGTH_MAX = 4096
#: The largest program. RE2's default memory limit allows about 690,000 instructions.
PROGRAM_SIZE_MAX = 600_000

#: Instructions for a class of Unicode letters, for another Unicode class, for a range beyond ASCII, and for "any other
#: character". RE2 matches the bytes of UTF-8, so one character may need many.
_LETTERS_SIZE, _UNICODE_CLASS_SIZE, _WIDE_RANGE_SIZE, _NEGATION_SIZE = 1700, 1200, 60, 14

#: The general categories and scripts that RE2 knows.
_UNICODE_CLASSES = frozenset(
    """
    C Cc Cf Co Cs L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs
    Adlam Ahom Anatolian_Hieroglyphs Arabic Armenian Avestan Balinese Bamum Bassa_Vah Batak Bengali Bhaiksuki Bopomofo
    Brahmi Braille Buginese Buhid Canadian_Aboriginal Carian Caucasian_Albanian Chakma Cham Cherokee Chorasmian Common
    Coptic Cuneiform Cypriot Cypro_Minoan Cyrillic Deseret Devanagari Dives_Akuru Dogra Duployan Egyptian_Hieroglyphs
    Elbasan Elymaic Ethiopic Georgian Glagolitic Gothic Grantha Greek Gujarati Gunjala_Gondi Gurmukhi Han Hangul
    Hanifi_Rohingya Hanunoo Hatran Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kawi Kayah_Li Kharoshthi Khitan_Small_Script Khmer Khojki
    Khudawadi Lao Latin Lepcha Limbu Linear_A Linear_B Lisu Lycian Lydian Mahajani Makasar Malayalam Mandaic Manichaean
    Marchen Masaram_Gondi Medefaidrin Meetei_Mayek Mende_Kikakui Meroitic_Cursive Meroitic_Hieroglyphs Miao Modi
    Mongolian Mro Multani Myanmar Nabataean Nag_Mundari Nandinagari New_Tai_Lue Newa Nko Nushu Nyiakeng_Puachue_Hmong
    Ogham Ol_Chiki Old_Hungarian Old_Italic Old_North_Arabian Old_Permic Old_Persian Old_Sogdian Old_South_Arabian
    Old_Turkic Old_Uyghur Oriya Osage Osmanya Pahawh_Hmong Palmyrene Pau_Cin_Hau Phags_Pa Phoenician Psalter_Pahlavi
    Rejang Runic Samaritan Saurashtra Sharada Shavian Siddham SignWriting Sinhala Sogdian Sora_Sompeng Soyombo Sundanese
    Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Takri Tamil Tangsa Tangut Telugu Thaana Thai Tibetan
    Tifinagh Tirhuta Toto Ugaritic Vai Vithkuqi Wancho Warang_Citi Yezidi Yi Zanabazar_Square
    """.split()  # noqa: SIM905  # a list would take a line for each name
)


def regex_problem(pattern: str) -> str:
    """Return why Envoy cannot use a regular expression; empty if it can."""
    if len(pattern) > LENGTH_MAX:
        return f"is longer than {LENGTH_MAX} characters"
    return _compile_problem(pattern)


@lru_cache(maxsize=1024)
def _compile_problem(pattern: str) -> str:
    try:
        size = _program_size(parse(pattern, _UNICODE_CLASSES))
    except BadRegexp as error:
        return f"is not valid in RE2, which Envoy uses: {error}"
    return "is too large for RE2, which Envoy uses" if size > PROGRAM_SIZE_MAX else ""


def _program_size(node: Node) -> int:
    if isinstance(node, Anchor):
        return 1
    if isinstance(node, Chars):
        return sum([_class_size(members, node.fold) for members in node.members]) + node.negated * _NEGATION_SIZE
    if isinstance(node, CaptureGroup):
        return _program_size(node.part) + 2
    if isinstance(node, Repeat):
        return (_program_size(node.part) + 2) * max(node.least, node.most, 1)
    return sum(map(_program_size, node.parts)) + len(node.parts) + 1


def _class_size(members: ClassMembers, ignores_case: bool) -> int:
    if members.category:
        return _LETTERS_SIZE if members.category.startswith("L") else _UNICODE_CLASS_SIZE
    size = members.negated * _NEGATION_SIZE
    for low, high in members.ranges:
        if high.isascii():
            size += 8 if ignores_case else 2
        else:
            size += _UNICODE_CLASS_SIZE if ignores_case and low != high else _WIDE_RANGE_SIZE
    return size
