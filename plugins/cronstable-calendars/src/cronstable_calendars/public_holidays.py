"""The source ``holidays``: the public holidays of a country, from the library ``holidays``."""

import difflib
import warnings
from collections.abc import Mapping
from datetime import date, timedelta
from typing import Final

import holidays
from holidays.registry import COUNTRIES

from cronstable.api import CalendarContext, CalendarDates, Exclusion, InvalidSettings, Problem, Severity
from cronstable_calendars.expiry import check_expiry

_YEARS: Final = range(1970, 2100)
_KNOWN_YEAR: Final = 2025
"""A year that the library knows for every country. A warning about a later year marks the end of its data."""
_ENGLISH: Final = "en_US"
_BRITISH_PARTS: Final = {"england": "ENG", "scotland": "SCT", "wales": "WLS", "northernireland": "NIR"}
_NATIONWIDE: Final = "none"
"""The ``subdivision`` that asks for the nationwide holidays only."""


def read_holidays(section: Mapping[str, str], context: CalendarContext) -> CalendarDates:
    """Return the holidays of all years that the library knows, or raise ``InvalidSettings``."""
    country = _find_country(section["country"])
    nation = holidays.country_holidays(country)
    named = section.get("subdivision")
    region = None if named in (None, _NATIONWIDE) else _find_subdivision(str(named), country, nation)
    # Without a language, the library takes it from the node's locale.
    native = nation.default_language or _ENGLISH
    local, end = _list_holidays(country, region, native, min(nation.end_year + 1, _YEARS.stop))
    is_translated = _ENGLISH in nation.supported_languages and not native.startswith("en")
    english = _list_holidays(country, region, _ENGLISH, end)[0] if is_translated else local
    exclusions = [
        Exclusion(day, day + timedelta(days=1), name if english[day] == name else f"{english[day]} ({name})")
        for day, name in sorted(local.items())
    ]
    remedy = f"upgrade the package `holidays`, or use `dates` instead; its jobs have no occurrences from {end} on"
    advisories = check_expiry(max(local, default=None), context, remedy)
    if named is None and (example := _find_regional_holiday(country, nation)):
        message = f"every part of {country} has holidays that the nationwide list lacks, such as {example}"
        hint = f"add `subdivision` with one of these codes, or `subdivision: {_NATIONWIDE}` to keep this list"
        advisories += (Problem(("country",), message, Severity.ADVISORY, tuple(nation.subdivisions), hint),)
    return CalendarDates(exclusions, date(end, 1, 1), advisories)


def _find_regional_holiday(country: str, nation: holidays.HolidayBase) -> str | None:
    """Return a holiday of the first subdivision if the nationwide list fits no subdivision, and else None."""
    language = _ENGLISH if _ENGLISH in nation.supported_languages else nation.default_language
    shared, examples = holidays.country_holidays(country, years=_KNOWN_YEAR), []
    for region in nation.subdivisions:
        local = holidays.country_holidays(country, subdiv=region, years=_KNOWN_YEAR, language=language)
        if not (extra := sorted(local.keys() - shared.keys())):
            return None
        examples.append(f"{local[extra[0]]} in {region}")
    return next(iter(examples), None)


def _list_holidays(country: str, region: str | None, language: str, end: int) -> tuple[Mapping[date, str], int]:
    """Return the holidays before the year ``end``, and the first year that they do not cover."""
    known = holidays.country_holidays(country, subdiv=region, language=language)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        for year in range(_YEARS.start, end):
            caught.clear()
            known.get(date(year, 1, 1))
            if year > _KNOWN_YEAR and any("available only" in str(one.message) for one in caught):
                end = year
                break
    return {day: name for day, name in known.items() if day.year < end}, end


def _find_country(text: str) -> str:
    """Return the two-letter code for a code or an English name."""
    codes = {_simplify(name): names[1] for names in COUNTRIES.values() for name in names}
    if code := codes.get(_simplify(text)):
        return code
    names = {names[1]: key.replace("_", " ").title() for key, names in COUNTRIES.items()}
    country, *regions = text.replace("_", "-").split("-")
    if text.lower() == "false":
        hint = 'a tool has read NO as a boolean; for Norway, write "NO" in quotes'
    elif part := _BRITISH_PARTS.get(_simplify(text)):
        hint = f"write `country: GB`, and below it `subdivision: {part}`"
    elif regions and (code := codes.get(_simplify(country))):
        hint = f"write `country: {code}`, and a region as `subdivision: {regions[0][:20]}`"
    elif close := _find_close(text, codes):
        hint = f"did you mean {' or '.join(f'{code} ({names[code]})' for code in close)}?"
    else:
        hint = "write the country's ISO 3166-1 code, such as DE, GB or US"
    raise InvalidSettings([Problem(("country",), f"unknown country {text[:60]!r}", hint=hint)])


def _find_subdivision(text: str, country: str, nation: holidays.HolidayBase) -> str:
    """Return the code for a subdivision's code or name. The code may start with the country, as in DE-BY."""
    aliases = {**nation.subdivisions_aliases, **{code: code for code in nation.subdivisions}}
    codes = {_simplify(name): code for name, code in aliases.items()}
    if code := codes.get(_simplify(text)) or codes.get(_simplify(text.upper().removeprefix(f"{country}-"))):
        return code
    if close := _find_close(text, codes):
        hint = f"did you mean {' or '.join(close)}?"
    elif codes:
        hint = "write one of the codes, or `subdivision: none` to get only the nationwide holidays"
    else:
        hint = f"remove the key, because no regional holidays are known for {country}"
    message = f"unknown subdivision {text[:60]!r} of {country}"
    raise InvalidSettings([Problem(("subdivision",), message, allowed=tuple(nation.subdivisions), hint=hint)])


def _simplify(name: str) -> str:
    return "".join(filter(str.isalnum, name[:100].casefold())).lstrip("0")


def _find_close(text: str, codes: Mapping[str, str]) -> list[str]:
    """Return the codes of up to three names that resemble ``text``."""
    simple = _simplify(text)
    starting = [name for name in codes if len(simple) > 2 and name.startswith(simple)]
    names = starting[:3] or difflib.get_close_matches(simple, codes, cutoff=0.65)
    return list(dict.fromkeys(codes[name] for name in names))
