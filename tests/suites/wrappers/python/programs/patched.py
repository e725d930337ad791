"""Uses every target, compares what has changed in other libraries with the list of patches, and prints that list as a table."""

import gc
import importlib
import inspect
import os
import pkgutil
import sys

import monitored
import sqlalchemy
from targets import TARGETS

LIBRARIES = "anyio.to_thread joblib concurrent.futures.process django.db.backends.postgresql.base sqlalchemy.orm"


def attributes():
    owners = [each for each in gc.get_objects() if issubclass(type(each), type | type(sys))]
    # The garbage collector doesn't track classes that are written in C.
    owners += [each for module in list(sys.modules.values()) for each in vars(module).values() if type(each) is type]
    return {id(owner): (owner, dict(vars(owner))) for owner in owners}


def is_ours(value):
    function = getattr(value, "fget", None) or getattr(value, "__func__", None) or getattr(value, "func", value)
    return "palisade_locks" in getattr(getattr(function, "__code__", None), "co_filename", "")


def changes(before):
    for owner, old in before.values():
        for name, value in list(vars(owner).items()):
            is_wrapper = name in old and inspect.isfunction(value) and getattr(value, "__wrapped__", None) is old[name]
            if value is not old.get(name) and (is_wrapper or is_ours(value)):
                yield owner, name


def use_everything():
    monitored.check_all(monitored.NO_AGENT)
    from palisade_locks.fence._notices import listen_in_tests
    from palisade_locks.fence._parent import for_process

    fence, held, _ = monitored.scopes("postgres")
    with TARGETS["postgres"]["engine-psycopg"]() as (engine, _), fence.attach(engine, held):
        # This is what a worker process does.
        for_process(int)()
    os.environ["PALISADE_TEST_CLUSTER"] = "1"
    listen_in_tests()


for library in LIBRARIES.split():
    importlib.import_module(library)
sqlalchemy.create_engine("postgresql+psycopg://")
before = attributes()
use_everything()

from palisade_locks.fence import _patches  # noqa: E402

patches = [each for each in vars(_patches).values() if isinstance(each, _patches.Patch)]


def listed_owner(patch):
    return pkgutil.resolve_name(patch.owner if patch is not _patches.OTHER_CONNECTION else "pymysql.connections.Connection")


def is_listed(patch, owner, name):
    listed = listed_owner(patch)
    return name in patch.names.split() and (owner is listed or (isinstance(owner, type) and listed in owner.__mro__))


found = list(changes(before))
assert [(owner, name) for owner, name in found if not any(is_listed(patch, owner, name) for patch in patches)] == []
# The others replace attributes of single objects.
unused = [patch for patch in patches if not any(is_listed(patch, owner, name) for owner, name in found)]
assert unused == [_patches.SQLALCHEMY_DIALECT, _patches.PSYCOPG2_NOTICES], unused
for patch in patches:
    owner = patch.owner.capitalize() if " " in patch.owner else f"`{patch.owner}`"
    print(f"| {owner} | {', '.join(f'`{name}`' for name in patch.names.split())} | {patch.reason} |")
