"""The words of the scenarios: a program with a pool, its holds, and its connections."""

import itertools

numbers = itertools.count()


def insert(number):
    return f"INSERT INTO orders (id) VALUES ({number})"


def new_name():
    return f"orders{next(numbers)}"


class Program:
    """An actor whose pool is open. With `scoped`, the pool is wrapped once, and each hold has blocks."""

    def __init__(self, actor, store, size=3, **address):
        self.actor = actor
        self.store = store
        self.is_scoped = address.get("scoped", False)
        self.held = []
        self.connections = []
        actor.do("open", **store.address | address, size=size)

    def lock(self, name=None, patterns=None):
        name = name or new_name()
        hold = Hold(self, name, "lock", patterns or [name], name=name)
        self.held.append(hold)
        return hold

    def from_environment(self, name, patterns):
        return Hold(self, name, "environment", patterns)

    def connect(self, hold=None):
        connection = Connection(self.actor, hold and hold.label, self.is_scoped)
        self.connections.append(connection)
        return connection

    def close(self):
        for connection in self.connections:
            connection.close()
        for hold in self.held:
            self.actor.ask("release", hold=hold.label)


class Hold:
    """A hold, and the pool that is wrapped for it."""

    def __init__(self, program, lock, source, patterns, **fields):
        self.program = program
        self.actor = program.actor
        self.name = lock
        self.patterns = patterns
        self.label = f"hold{next(numbers)}"
        grant = self.actor.do(source, hold=self.label, **fields)
        self.token = int(grant["token"])
        self.cluster = grant["cluster"]
        self.wrapping = self.actor.ask("wrap", hold=self.label, patterns=patterns)

    def attempt(self, sql):
        """Runs a lone statement, and returns the kind of its error or `None`."""
        return self.wrapping.get("error") or self.actor.ask("execute", hold=self.label, sql=sql).get("error")

    def execute(self, sql):
        assert "error" not in self.wrapping, self.wrapping
        return self.actor.do("execute", hold=self.label, sql=sql)["rows"]

    def connect(self):
        return self.program.connect(self)

    def overtake(self, slot=0):
        """Claims with a higher token. The holder doesn't know, as if it had been frozen."""
        self.program.store.claim(self.cluster, self.name, slot, self.token + 1000)

    def is_lost(self):
        return self.actor.do("lost", hold=self.label)["lost"]

    def release(self):
        self.actor.do("release", hold=self.label)


class Connection:
    def __init__(self, actor, hold, is_scoped):
        self.actor = actor
        self.label = f"connection{next(numbers)}"
        self.is_open = True
        self.block = {"hold": hold} if is_scoped else {}
        actor.do("connect", connection=self.label, hold=hold)

    def within(self, hold):
        """Runs the next calls in blocks of this hold, or outside a block."""
        self.block = {"hold": hold and hold.label}
        return self

    def nested(self, *holds):
        """Runs the next calls in nested blocks of these holds, the outermost first."""
        self.block = {"hold": holds[-1].label, "outer": [hold.label for hold in holds[:-1]]}
        return self

    def do(self, do, **fields):
        return self.actor.do(do, connection=self.label, **self.block | fields)

    def fails(self, do, **fields):
        """Returns the kind of the error, or `None`."""
        return self.actor.ask(do, connection=self.label, **self.block | fields).get("error")

    def begin(self, read_only=False):
        self.do("begin", read_only=read_only)

    def execute(self, *statements):
        return [self.do("execute", sql=sql)["rows"] for sql in statements][-1]

    def attempt(self, sql):
        return self.fails("execute", sql=sql)

    def close(self):
        if self.is_open:
            self.is_open = False
            self.fails("close")
