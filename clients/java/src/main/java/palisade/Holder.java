package palisade;

/**
 * The client that held a lock when the cluster was asked.
 *
 * @param token the holder's fencing token; never write with it yourself
 * @param client the name of the holder's client
 * @param metadata the text that the holder published, or an empty string
 */
public record Holder(long token, String client, String metadata) {
    static Holder of(Json holder) {
        return new Holder(holder.number("token"), holder.text("client"), holder.text("metadata"));
    }
}
