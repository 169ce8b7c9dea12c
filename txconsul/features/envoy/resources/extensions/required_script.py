"""
Makes an error in a C{Required} Lua script refuse the request. Envoy itself logs the error and lets the request pass.

Source: Envoy's documentation of its Lua filter; the manuals of Lua 5.1 and LuaJIT.
"""

from __future__ import annotations

import re

#: The script is a chunk of its own, so it keeps its line numbers, and may begin and end with anything. It may also
#: replace global functions, so those are saved first. LuaJIT can yield within C{pcall}, as Envoy does to wait and to
#: respond. Without C{envoy_on_request}, none is defined.
_WRAPPER = """\
local pcall, tostring, type = pcall, tostring, type
assert(loadstring([{level}[
{script}]{level}]))()
local on_request = envoy_on_request
if type(on_request) == "function" then
  function envoy_on_request(request)
    local has_succeeded, problem = pcall(on_request, request)
    if not has_succeeded then
      pcall(function() request:logErr(tostring(problem)) end)
      request:respond({{[":status"] = "500"}}, "a required Lua script has failed")
    end
  end
end
"""


def refusing_on_errors(script: str) -> str:
    """Return a script that does the same, but responds with the status 500 if C{envoy_on_request} raises an error."""
    longest = max(re.findall("=+", script), key=len, default="")
    return _WRAPPER.format(script=script, level=f"{longest}=")  # so nothing in the script can end the string
