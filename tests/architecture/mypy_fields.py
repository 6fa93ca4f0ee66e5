"""A mypy plugin that checks the key in ``get`` of a TypedDict. Without it, mypy accepts a misspelt one.

In a union, at least one member must have the key. The result may always be the default, because the answer of another
release can lack a required field.
"""

from collections.abc import Callable

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.nodes import CallExpr, MemberExpr
from mypy.plugin import MethodContext, Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.typeops import make_simplified_union
from mypy.types import NoneType, Type, TypedDictType, flatten_nested_unions, get_proper_types


class FieldsPlugin(Plugin):
    def get_method_hook(self, fullname: str) -> Callable[[MethodContext], Type] | None:
        return check_get if fullname == "typing.Mapping.get" else None


def check_get(context: MethodContext) -> Type:
    """Report an unknown key, and return the type of the call."""
    call, owner = context.context, context.type
    if not (isinstance(owner, TypedDictType) and isinstance(call, CallExpr) and isinstance(call.callee, MemberExpr)):
        return context.default_return_type
    keys = try_getting_str_literals(context.args[0][0], context.arg_types[0][0])
    if keys is None:
        context.api.fail("The key of a TypedDict must be a literal", call, code=TYPEDDICT_ITEM)
        return context.default_return_type
    for key in (key for key in keys if key not in owner.items):
        members = get_proper_types(flatten_nested_unions([context.api.get_expression_type(call.callee.expr)]))
        if not any(isinstance(each, TypedDictType) and key in each.items for each in members):
            context.api.fail(f'TypedDict has no key "{key}"', call, code=TYPEDDICT_ITEM)
    default = [each for given in context.arg_types[1:] for each in given] or [NoneType()]
    return make_simplified_union([*(owner.items[key] for key in keys if key in owner.items), *default])


def plugin(version: str) -> type[Plugin]:
    return FieldsPlugin
