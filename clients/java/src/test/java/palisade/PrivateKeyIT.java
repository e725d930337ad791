package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.Assert.assertTrue;

import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.Signature;
import org.junit.Test;

/**
 * Checks that the client reads private keys in the older formats PKCS #1 and SEC 1, as OpenSSL writes them. The conformance
 * suite covers PKCS #8.
 */
public class PrivateKeyIT {
    @Test
    public void rsaKeyInPkcs1CanSign() throws Exception {
        assertSigns("RSA", 2048, "SHA256withRSA");
    }

    @Test
    public void ecKeyInSec1CanSign() throws Exception {
        assertSigns("EC", 256, "SHA256withECDSA");
        assertSigns("EC", 521, "SHA256withECDSA");
    }

    private static void assertSigns(String algorithm, int bits, String scheme) throws Exception {
        var generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(bits);
        KeyPair pair = generator.generateKeyPair();
        Process openssl = new ProcessBuilder("openssl", "pkey", "-inform", "DER", "-traditional").start();
        try (var input = openssl.getOutputStream()) {
            input.write(pair.getPrivate().getEncoded());
        }
        String pem = new String(openssl.getInputStream().readAllBytes(), UTF_8);
        assertTrue(pem.contains("BEGIN " + algorithm));

        var signature = Signature.getInstance(scheme);
        signature.initSign(Tls.parseKey(pem, pair.getPublic()));
        byte[] signed = signature.sign();
        signature.initVerify(pair.getPublic());
        assertTrue(signature.verify(signed));
    }
}
