"""Stores a JSON document as its difference from an earlier one, because most of what a release offers was there before.

A difference is an object in one of these forms:

- `{"value": V}` replaces the earlier value.
- `{"fields": {NAME: DIFFERENCE}}` changes some fields of an object, and keeps the others.
- `{"add": [...], "remove": [...]}` changes a sorted list of distinct strings.
- `{"items": [...]}` builds a list of objects that have a `name`. `{"copy": [START, END]}` takes a slice of the earlier list,
  `{"from": INDEX, ...}` takes one of its items with a difference, and `{"value": V}` is a new item.

Released fixtures use these forms, so their meaning must never change.
"""

from typing import Any

Difference = dict[str, Any]


def between(old: Any, new: Any) -> Difference:
    """Returns the difference with which `apply` turns `old` into `new`."""
    if isinstance(old, dict) and isinstance(new, dict) and old.keys() == new.keys():
        return {"fields": {name: between(old[name], new[name]) for name in new if old[name] != new[name]}}
    if _has_only_strings(old) and _has_only_strings(new) and new == sorted(set(new)):
        return {"add": sorted(set(new) - set(old)), "remove": sorted(set(old) - set(new))}
    if _has_only_named_objects(old) and _has_only_named_objects(new):
        return {"items": _pieces(old, new)}
    return {"value": new}


def apply(old: Any, difference: Difference) -> Any:
    """Returns the changed value, which can share parts with `old`."""
    if "fields" in difference:
        return old | {name: apply(old[name], inner) for name, inner in difference["fields"].items()}
    if "add" in difference:
        return sorted(set(old).difference(difference["remove"]).union(difference["add"]))
    if "items" in difference:
        return [item for piece in difference["items"] for item in _items_of(old, piece)]
    return difference["value"]


def _has_only_strings(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, str) for item in value)


def _has_only_named_objects(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, dict) and "name" in item for item in value)


def _pieces(old: list[Any], new: list[Any]) -> list[Difference]:
    positions = {item["name"]: at for at, item in enumerate(old)}
    pieces: list[Difference] = []
    for item in new:
        at = positions.get(item["name"])
        if at is None:
            pieces.append({"value": item})
        elif old[at] != item:
            pieces.append({"from": at, **between(old[at], item)})
        elif pieces and "copy" in pieces[-1] and pieces[-1]["copy"][1] == at:
            pieces[-1]["copy"][1] += 1
        else:
            pieces.append({"copy": [at, at + 1]})
    return pieces


def _items_of(old: list[Any], piece: Difference) -> list[Any]:
    if "copy" in piece:
        return old[slice(*piece["copy"])]
    return [apply(old[piece["from"]], piece) if "from" in piece else piece["value"]]
