"""For each rule of compiled.py, code that breaks it and similar code that does not."""

_TRY = "async def f():\n try: await a()\n "
_GENERATOR = "def f():\n try: yield\n "

SAMPLES = [
    ("lazy_import", "lazy import a", "def f(): import a"),
    ("lazy_import", "if c:\n lazy from a import B", "if TYPE_CHECKING:\n from a import B"),
    ("lazy_import", "__lazy_modules__ = ['a']\nimport a", "import a"),
    ("waits_in_handler", _TRY + "except E: await b()", _TRY + "except E: b()\n else: await b()"),
    ("waits_in_handler", _TRY + "finally: await b()", _TRY + "finally: b()"),
    ("waits_in_handler", _TRY + "finally:\n  async with response: pass", _TRY + "finally:\n  with a: pass"),
    (
        "waits_in_handler",
        _TRY + "except E:\n  async for x in a: pass",
        _TRY + "except E:\n  for x in a: pass",
    ),
    ("waits_in_handler", _GENERATOR + "except E: yield", _GENERATOR + "except E: return"),
    ("waits_in_handler", _GENERATOR + "except E: yield from a()", _GENERATOR + "except E: a()"),
    (
        "exit_may_wait",
        "async def f():\n async with aclosing(a): pass",
        "async def f():\n async with asyncio.timeout(1): pass",
    ),
    (
        "exception_name_is_reused",
        _TRY + "except A as e: pass\n except B as e: pass",
        _TRY + "except A as a: pass\n except B as b: pass",
    ),
    ("async_generator", "async def f(): yield", "def f(): yield"),
    ("attribute_is_deleted", "def f(): del a.b", "def f(): del a.b[0]"),
    (
        "loop_source_is_assigned",
        "def f():\n for i in range(n): n -= 1",
        "def f():\n for i in range(n, 9): n -= 1",
    ),
    ("loop_source_is_assigned", "def f():\n for i in zip(a, b): b = []", "def f():\n for i in a: b = []"),
    ("loop_source_is_assigned", "def f():\n for i in a.items(): a = {}", "def f():\n for i in [*a]: a = {}"),
    ("operand_is_assigned", "def f(): return x + (x := 5)", "def f(): return (x := 5) + x"),
    ("next_without_default", "def f(): yield next(a)", "def f(): yield next(a, None)"),
    ("lazy_generator_expression", "def f(): return (x for x in a)", "def f(): return sum(x for x in a)"),
    ("lazy_generator_expression", "def f(): islice((x for x in a), 1)", "def f(): b, c = (x for x in a)"),
    ("logger_has_another_name", "def f(): self._out.info('a')", "def f(): self._log.info('a')"),
    ("generator_needs_closing", _GENERATOR + "finally: a()", f"@contextmanager\n{_GENERATOR}finally: a()"),
    ("generator_needs_closing", "def f():\n with a: yield", "def f():\n with a: b()\n yield"),
    ("nested_function", "def f():\n def g(): pass", "def f(): return partial(g, 1)"),
    ("recursion", "def f(): g()\ndef g(): f()", "def f(): g()\ndef g(): h()"),
    ("recursion", "class A:\n def f(self): self.f()", "class A:\n def f(self): f()"),
    (
        "length_without_truth",
        "class A:\n def __len__(self): ...",
        "class A:\n def __len__(self): ...\n def __bool__(self): ...",
    ),
    (
        "system_error_without_mark",
        "class A(ConnectionError): ...",
        "@mypyc_attr(native_class=False)\nclass A(ConnectionError): ...",
    ),
    ("acyclic_mark", "@mypyc_attr(acyclic=True)\nclass A: ...", "@final\nclass A: ..."),
]
