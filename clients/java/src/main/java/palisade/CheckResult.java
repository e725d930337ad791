package palisade;

/**
 * The result of {@link Palisade#check}. The last four fields are empty unless the sequencer is genuine, and matches what you have named.
 *
 * @param state {@code current}, {@code superseded}, {@code ended}, {@code wrong_lock}, {@code invalid_signature},
 *     {@code unknown_key} or {@code never_granted}
 * @param message an explanation for people
 * @param token the holder's fencing token
 * @param slot the holder's slot, from 0
 * @param mode {@code exclusive} or {@code shared}
 * @param client the name of the holder's client
 */
public record CheckResult(String state, String message, long token, int slot, String mode, String client) {
    static CheckResult of(Json result) {
        return new CheckResult(result.text("state"), result.text("message"), result.number("token"), (int) result.number("slot"),
                result.text("mode"), result.text("client"));
    }

    /** Returns whether the holder had its lock during the call. Reject its request otherwise. */
    public boolean isCurrent() {
        return state.equals("current");
    }
}
