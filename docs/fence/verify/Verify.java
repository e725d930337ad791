// Verifies Palisade sequencers offline. Needs only Java 17 or newer.
//
//     java Verify.java KEYS.json CLUSTER LOCK < sequencers
//
// KEYS.json is the document from https://NODE:7170/.well-known/jwks.json, and CLUSTER is the cluster ID. For each sequencer, the
// program prints the token, or "rejected" and the reason. Compare the token with your high-water mark when you write.
//
// The standard library has no JSON parser, so the program expects the exact format that the cluster writes. In a service, use your
// JSON library instead.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PublicKey;
import java.security.Signature;
import java.security.spec.X509EncodedKeySpec;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

public final class Verify {
    // Java reads public keys in DER format. For Ed25519, that is this prefix and the 32 bytes of the key.
    private static final byte[] DER_PREFIX = HexFormat.of().parseHex("302a300506032b6570032100");
    // The hex digits of weak keys begin like this. Anybody can sign for such a key, because it is a point of small order.
    private static final Pattern WEAK = Pattern.compile("0[01]0{60}|e[cde]f{60}|26e8958fc2b227b0|c7176a703d4dd84f");
    private static final Pattern HEADER =
        Pattern.compile("\\{\"alg\":\"EdDSA\",\"typ\":\"palisade-sequencer\\+jwt\",\"kid\":\"([A-Za-z0-9_-]+)\"}");

    private final Map<String, PublicKey> keys = new HashMap<>();
    private final String cluster;

    Verify(String jwks, String cluster) throws GeneralSecurityException {
        this.cluster = cluster;
        Matcher entries = Pattern.compile("\\{[^{}]*\"kty\"[^{}]*}").matcher(jwks);
        while (entries.find()) {
            String key = entries.group();
            if (!"Ed25519".equals(field(key, "crv")) || !field(key, "x").matches("[A-Za-z0-9_-]{43}")) {
                continue;
            }
            byte[] x = Base64.getUrlDecoder().decode(field(key, "x"));
            if (WEAK.matcher(HexFormat.of().formatHex(x)).lookingAt()) {
                continue;
            }
            byte[] der = new byte[DER_PREFIX.length + x.length];
            System.arraycopy(DER_PREFIX, 0, der, 0, DER_PREFIX.length);
            System.arraycopy(x, 0, der, DER_PREFIX.length, x.length);
            PublicKey known = KeyFactory.getInstance("Ed25519").generatePublic(new X509EncodedKeySpec(der));
            keys.put(field(key, "kid"), known);
        }
    }

    private static String field(String object, String name) {
        Matcher field = Pattern.compile("\"" + name + "\"\\s*:\\s*\"([^\"]*)\"").matcher(object);
        return field.find() ? field.group(1) : "";
    }

    /** Decodes base64url. Rejects non-canonical spellings, which most decoders accept, so that a sequencer has only one text. */
    private static byte[] decode(String part) {
        byte[] bytes = Base64.getUrlDecoder().decode(part);
        if (!Base64.getUrlEncoder().withoutPadding().encodeToString(bytes).equals(part)) {
            throw new IllegalArgumentException("the encoding is not canonical");
        }
        return bytes;
    }

    /** Returns the token of a valid sequencer for this lock. */
    long token(String text, String lock) throws GeneralSecurityException {
        String[] parts = text.split("\\.", -1);
        if (parts.length != 3) {
            throw new IllegalArgumentException("the text does not have three parts");
        }
        Matcher header = HEADER.matcher(new String(decode(parts[0]), StandardCharsets.UTF_8));
        if (!header.matches()) {
            throw new IllegalArgumentException("not a sequencer");
        }
        PublicKey key = keys.get(header.group(1));
        if (key == null) {
            throw new IllegalArgumentException("unknown key: fetch the keys again, but limit how often");
        }
        Signature signature = Signature.getInstance("Ed25519");
        signature.initVerify(key);
        signature.update((parts[0] + "." + parts[1]).getBytes(StandardCharsets.US_ASCII));
        if (!signature.verify(decode(parts[2]))) {
            throw new IllegalArgumentException("the signature is invalid");
        }
        // The claims begin with: iss (cluster), inc (its incarnation), sub (lock), slot, mode ("x" is exclusive), token.
        String expected = "{\"iss\":\"palisade:" + cluster + "\",\"inc\":\"";
        String claims = new String(decode(parts[1]), StandardCharsets.UTF_8);
        if (!claims.startsWith(expected)) {
            throw new IllegalArgumentException("the sequencer is from another cluster");
        }
        Pattern rest = Pattern.compile("[0-9a-f]{32}\"," + Pattern.quote("\"sub\":\"" + lock + "\"")
            + ",\"slot\":0,\"mode\":\"x\",\"token\":([1-9][0-9]{0,15}),.*");
        Matcher matcher = rest.matcher(claims.substring(expected.length()));
        if (!matcher.matches()) {
            throw new IllegalArgumentException("the sequencer is for another lock, slot or mode");
        }
        return Long.parseLong(matcher.group(1));
    }

    public static void main(String[] arguments) throws Exception {
        Verify verifier = new Verify(Files.readString(Path.of(arguments[0])), arguments[1]);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            try {
                System.out.println(verifier.token(line, arguments[2]));
            } catch (IllegalArgumentException | GeneralSecurityException error) {
                System.out.println("rejected: " + error.getMessage());
            }
        }
    }
}
