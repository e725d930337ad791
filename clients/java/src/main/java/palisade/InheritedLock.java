package palisade;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;

/** A lock that the {@code palisade} command holds for this program. {@code palisade lock --help} lists its environment variables. */
final class InheritedLock extends Held {
    private final Map<String, String> environment;
    private final String name;
    private final long token;
    private final int slot;
    private final String sequencer;
    private volatile String lostReason;

    private InheritedLock(Map<String, String> environment, String name, long token, long slot, String sequencer) {
        if (token < 1 || slot < 0 || slot > Integer.MAX_VALUE) {
            throw new IllegalArgumentException("the token " + token + " or the slot " + slot + " is out of range");
        }
        this.environment = environment;
        this.name = name;
        this.token = token;
        this.slot = (int) slot;
        this.sequencer = sequencer;
        // A damaged sequencer must fail here, and not in the middle of a transaction.
        claims();
    }

    /** An empty {@code wanted} stands for the lock in PALISADE_LOCK. */
    static InheritedLock find(Map<String, String> environment, String wanted) {
        String name = environment.getOrDefault("PALISADE_LOCK", "");
        String token = environment.getOrDefault("PALISADE_TOKEN", "");
        if (name.isEmpty() || token.isEmpty()) {
            throw missing("PALISADE_LOCK and PALISADE_TOKEN are not both set");
        }
        try {
            if (!wanted.isEmpty() && !wanted.equals(name)) {
                return findAmongAll(environment, wanted);
            }
            long slot = Long.parseLong(environment.getOrDefault("PALISADE_SLOT", "0"));
            return new InheritedLock(environment, name, Long.parseLong(token), slot, environment.getOrDefault("PALISADE_SEQUENCER", ""));
        } catch (IllegalArgumentException invalid) {
            throw missing("the lock in the environment is invalid: " + invalid.getMessage());
        }
    }

    private static InheritedLock findAmongAll(Map<String, String> environment, String name) {
        var all = new Json(Map.of("PALISADE_HELD", JsonParser.parse(environment.getOrDefault("PALISADE_HELD", "[]"))));
        Json entry = all.list("PALISADE_HELD", Json.class).stream()
                .filter(each -> each.text("lock").equals(name))
                .findFirst()
                .orElseThrow(() -> missing("PALISADE_HELD does not contain " + name));
        return new InheritedLock(environment, name, entry.number("token"), entry.number("slot"), entry.text("sequencer"));
    }

    @Override
    boolean isAfterRelease() {
        return environment.getOrDefault("PALISADE_PREVIOUS_ENDED", "").matches("released|closed|cancelled");
    }

    private static PalisadeException missing(String detail) {
        return new PalisadeException("BAD_ARGUMENT", detail, "Start this program with `palisade lock` or `palisade shards`.");
    }

    @Override
    public String name() {
        return name;
    }

    @Override
    public long token() {
        return token;
    }

    @Override
    public int slot() {
        return slot;
    }

    @Override
    public String sequencer() {
        String file = environment.getOrDefault("PALISADE_SEQUENCER_FILE", "");
        String[] parts = sequencer.split("\\.");
        if (file.isEmpty() || parts.length != 3) {
            return sequencer;
        }
        try {
            // After a rotation of the cluster key, the file has the same claims with a new signature. It may be of another lock.
            String latest = Files.readString(Path.of(file)).strip();
            return latest.contains("." + parts[1] + ".") ? latest : sequencer;
        } catch (IOException removed) {
            return sequencer;
        }
    }

    @Override
    public boolean isHeld() {
        String file = environment.getOrDefault("PALISADE_SEQUENCER_FILE", "");
        if (!file.isEmpty() && Files.notExists(Path.of(file))) {
            lose("the command that held it has removed PALISADE_SEQUENCER_FILE");
        }
        return lostReason == null;
    }

    @Override
    public void check() {
        if (!isHeld()) {
            throw new LockLostException(name, lostReason);
        }
    }

    @Override
    public String toString() {
        return "Held[name=" + name + ", token=" + token + ", slot=" + slot + "]";
    }

    @Override
    boolean isShard() {
        return environment.containsKey("PALISADE_SHARD_COUNT");
    }

    @Override
    synchronized void lose(String reason) {
        if (lostReason == null) {
            lostReason = reason;
        }
    }

    @Override
    Json ask(Question question) throws InterruptedException {
        Context context = Context.find("", List.of(), environment);
        // With `--endpoints`, the command uses other addresses than those of its context.
        String listed = environment.getOrDefault("PALISADE_ENDPOINTS", "");
        var nodes = new Nodes(context, listed.isBlank() ? context.endpoints() : List.of(listed.split(",")));
        try {
            return question.ask(nodes);
        } finally {
            nodes.close();
        }
    }
}
