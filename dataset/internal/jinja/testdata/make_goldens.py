#!/usr/bin/env python3
"""Writes goldens.json with the output of Transformers' Jinja environment. Run it in this directory."""

import datetime
import json

from transformers.utils.chat_template_utils import _compile_jinja_template

VARIABLES = {
    "s": " Héllo, <wörld>\n", "n": None, "g": "ßa straße ﬁn ǆa İI ΟΔΟΣ ΑΣ Σ ΑΣ.Α Α'Σ' 東a ŉ ᾳᾼ",
    "d": {"b": 1, "a": [1.5, True, None, "it's"], "items": "x", "C": {}},
    "ms": [{"role": "user", "content": "q"}, {"role": "assistant", "content": "A"}, {"role": "user", "content": "r"}],
}

TEMPLATES = [
    "a\n\n{% if 1 %}{{- 'b' }}{% endif %}\n", "a \n {%- if 1 -%} \n b {% endif %} c", "  {% if 1 %}\n  a\n  {% endif %}\nb",
    "  {{ 1 }}\n  {#- c #}\n {# d -#} e", " {%+ if 1 +%}\na{% endif %}", "a\r\nb\n\n", "{{ 1 }}  {% if 1 %}a{% endif %}",
    "{% raw %}{{ a }}{% endraw %}b", "{% generation %}a{% endgeneration %}", "{% filter upper %}a{% endfilter %}",
    "{% set x = 1 %}{% for m in ms %}{{ x }}{% set x = 2 %}{% endfor %}{{ x }}",
    "{% set ns = namespace(x=1) %}{% for m in ms %}{% set ns.x = ns.x * 2 %}{% endfor %}{{ ns.x }}",
    "{% for m in ms if m.role == 'user' %}{{ loop.index, loop.last, loop.revindex0, loop.previtem }}{% endfor %}",
    "{% for i in range(9, 0, -2) %}{% if i == 7 %}{% continue %}{% elif i < 4 %}{% break %}{% endif %}{{ i }}{% endfor %}",
    "{% for x in u %}a{% else %}b{% endfor %}", "{% for x in n %}{% endfor %}",
    "{% for k, v in d.items() %}{{ k }}={{ v }};{% endfor %}", "{% set a, b = 1, 2 %}{{ b }}",
    "{% set x | trim %} a {% endset %}[{{ x }}]",
    "{% macro f(a, b=a + 1) %}{{ a }}{{ b }}{% if a %}{{ f(a - 1) }}{% endif %}{% endmacro %}{{ f(1, b=5) }}",
    "{% if 1 %}", "{% endif %}", "{{ 1 + }}", "{{ 'a }}",
]

EXPRESSIONS = r"""
d ; d | tojson ; d | tojson(indent=2, sort_keys=true) ; s | tojson(ensure_ascii=true) ; [s] ; {1: 2} | tojson
d | tojson(separators=(',', ':')) ; u | tojson ; d['items'] ; d.a.0 ; d.x is defined ; d.x.y ; n.x ; u ~ 1 ; u + 'a'
'a' + 1 ; 'a' + n ; d.get('x') ; d.get('x', 2) ; d.pop('b') ; d.a.append(1) ; d | dictsort | map('first') | list
d | items | list | length ; d.keys() | list ; dict(d, z=1).z ; dict(**d).b ; {'a': {'b': 1}} ; (1,) ; ()
7 // -2 ; -7 % 3 ; 7 / 2 ; 4 / 2 ; 2 ** 3 ; 1e-5 ; 1 / 0 ; -1 | abs ; 1 + 2 * 3 ; 1 < 2 < 2 ; 1 == 1.0 ; true + 1
1 < 'a' ; not 1 in [2] ; 'a' not in d ; 'é' in s ; 1 in s ; 1 in u ; 0 or '' or n ; 1 and 'a' ; 1 if n ; 1 if n else 2
s[2] ; s[-2] ; s[99] ; s[1:4] ; s[::-1] ; ms[1:][0].role ; ms[-9:9:2] | length ; s | length ; u | length ; n | length
s | trim ; s.strip(' H\n') ; s.lstrip() ; s.split() ; s.split(',', 1) ; 'a-b-c'.rsplit('-', 1) ; ' a b c'.split(none, 1)
s.replace('l', 'L', 2) ; s.find('w') ; s.count('l') ; s.startswith((' H', 'x')) ; s.endswith('x') ; s.splitlines()
s | upper ; s | title ; "it's a-b".title() ; 'aB' | capitalize ; 'a\n\nb' | indent(2) ; 'a\nb' | indent(1, true)
'<' + (s | safe) ; s | e ; '%s=%d%%' % ('a', 1) ; '%s' | format(n) ; '{}{{{x}'.format(1, x=2) ; '-'.join(['a', 'b'])
'a' 'b' ; '\d\x41\u00e9\'' ; 'ab' * 2 ; [1] * 2 + [2] ; n | string ; n | trim ; '12' | int ; 'x' | int ; '1.5' | float
u | default('a') ; '' | default('a', true) ; n | default('a') ; ms | map(attribute='role') | unique | join(',')
ms | selectattr('role', 'equalto', 'user') | list | length ; ms | rejectattr('x', 'defined') | first ; [] | first
ms | selectattr('x') | length ; 1 if ms | selectattr('x') else 2 ; [0, 1, 2] | select | list ; [3, 1] | min
ms | sort(attribute='content') | join(attribute='content') ; [1, 2] | sum ; [1, 2] | reverse | list ; ms | last
n is none ; 0 is false ; s is iterable ; n is iterable ; u is iterable ; d is mapping ; d is sequence ; true is number
3 is odd ; 4 is divisibleby 2 ; 1 is in [1] ; n is not string ; true is sameas true ; 1 | nope ; 1 is nope
g | upper ; g | lower ; g | title ; g | capitalize ; g.title() ; 'ǆA' | capitalize ; ['ας', 'ΑΣ'] | unique | list
strftime_now('%d %b %Y, %-d %B %A') ; raise_exception('no')
"""


def output(template):
    try:
        return _compile_jinja_template(template).render(**VARIABLES, strftime_now=datetime.date(2024, 7, 6).strftime)
    except Exception:
        return None


expressions = [e for line in EXPRESSIONS.strip().splitlines() for e in line.split(" ; ")]
templates = TEMPLATES + ["{{ " + e + " }}" for e in expressions]
cases = ",\n".join(json.dumps({"template": t, "output": output(t)}, ensure_ascii=False) for t in templates)
with open("goldens.json", "w") as f:
    f.write(f'{{"variables": {json.dumps(VARIABLES, ensure_ascii=False)}, "cases": [\n{cases}\n]}}\n')
