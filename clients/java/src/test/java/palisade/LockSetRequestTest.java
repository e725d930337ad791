package palisade;

import static org.junit.Assert.assertSame;
import static org.junit.Assert.assertTrue;

import java.util.List;
import org.junit.Test;

public class LockSetRequestTest {
    private final Acquisition set = new Acquisition("[a, b]", List.of("a", "b"), "{}", true, 0);

    /** The first text is what a 0.4.0 node sends. */
    @Test
    public void onlyAnUnknownLocksFieldAsksForAnUpgrade() {
        for (String detail : List.of("\"locks\" is unknown; did you mean \"lock\"?", "unknown field `locks`")) {
            String message = LockSetRequest.explain(PalisadeException.badArgument(detail), set).getMessage();
            assertTrue(message, message.contains("[a, b]") && message.contains("Upgrade the nodes to 0.5.0"));
        }
        PalisadeException other = PalisadeException.badArgument("the name is empty");
        assertSame(other, LockSetRequest.explain(other, set));
    }
}
