package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Arrays;
import java.util.Base64;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManagerFactory;

/**
 * Starts TLS as a context describes it. It trusts only the context's authorities, and ignores the JVM's trust store.
 *
 * @param factory null if the context doesn't use TLS
 */
record Tls(Context context, SSLSocketFactory factory) {
    private static final Pattern PRIVATE_KEY = Pattern.compile("-----BEGIN (RSA |EC )?PRIVATE KEY-----([\\w+/=\\s]+)-----END");
    private static final int DER_INTEGER = 0x02;
    private static final int DER_OCTET_STRING = 0x04;
    private static final int DER_SEQUENCE = 0x30;

    static Tls of(Context context) {
        if (!context.usesTls()) {
            return new Tls(context, null);
        }
        try {
            KeyStore authorities = createStore();
            for (Certificate authority : parseCertificates(context.authority(), "authority")) {
                authorities.setCertificateEntry("authority-" + authorities.size(), authority);
            }
            var trust = TrustManagerFactory.getInstance("PKIX");
            trust.init(authorities);
            var tls = SSLContext.getInstance("TLS");
            tls.init(createKeyManagers(context), trust.getTrustManagers(), null);
            return new Tls(context, tls.getSocketFactory());
        } catch (GeneralSecurityException | IOException | IllegalArgumentException error) {
            throw Context.invalid("could not use the certificates of the context " + context.file() + ": " + error.getMessage());
        }
    }

    /** Verifies the node's certificate and name, and returns the socket for requests. */
    Socket start(Socket socket, Endpoint endpoint) throws IOException {
        if (factory == null) {
            return socket;
        }
        String name = context.serverName().isEmpty() ? endpoint.host() : context.serverName();
        var secure = (SSLSocket) factory.createSocket(socket, name, endpoint.port(), true);
        var parameters = secure.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        secure.setSSLParameters(parameters);
        secure.startHandshake();
        return secure;
    }

    private static KeyManager[] createKeyManagers(Context context) throws GeneralSecurityException, IOException {
        if (context.certificate().isEmpty() && context.key().isEmpty()) {
            return new KeyManager[0];
        }
        Certificate[] chain = parseCertificates(context.certificate(), "certificate_file");
        // The store exists only in memory, so it needs no password.
        char[] password = {};
        KeyStore store = createStore();
        store.setKeyEntry("client", parseKey(context.key(), chain[0].getPublicKey()), password, chain);
        var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(store, password);
        return keys.getKeyManagers();
    }

    private static KeyStore createStore() throws GeneralSecurityException, IOException {
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }

    private static Certificate[] parseCertificates(String pem, String field) throws GeneralSecurityException {
        if (!pem.contains("-----BEGIN CERTIFICATE-----")) {
            throw new GeneralSecurityException("`" + field + "` has no certificate in PEM format");
        }
        var bytes = new ByteArrayInputStream(Input.certificatesOf(pem).getBytes(UTF_8));
        return CertificateFactory.getInstance("X.509").generateCertificates(bytes).toArray(Certificate[]::new);
    }

    static PrivateKey parseKey(String pem, PublicKey publicKey) throws GeneralSecurityException {
        var block = PRIVATE_KEY.matcher(pem);
        if (!block.find()) {
            throw new GeneralSecurityException("`key_file` has no unencrypted private key in PEM format");
        }
        byte[] key = Base64.getMimeDecoder().decode(block.group(2));
        if (block.group(1) != null) {
            // Many tools write PKCS #1 or SEC 1, but Java reads only PKCS #8. To convert the key, wrap it in a sequence of
            // version 0, the algorithm identifier and the key itself.
            key = encode(DER_SEQUENCE, encode(DER_INTEGER, new byte[1]), readAlgorithm(publicKey), encode(DER_OCTET_STRING, key));
        }
        return KeyFactory.getInstance(publicKey.getAlgorithm()).generatePrivate(new PKCS8EncodedKeySpec(key));
    }

    /**
     * Returns the algorithm identifier of a public key, which is the first element of its DER sequence. For RSA and named
     * curves, the length of this element fits into one byte.
     */
    private static byte[] readAlgorithm(PublicKey key) {
        byte[] sequence = key.getEncoded();
        int start = 2 + (sequence[1] < 0 ? sequence[1] & 0x7f : 0);
        return Arrays.copyOfRange(sequence, start, start + 2 + sequence[start + 1]);
    }

    /** Returns a DER element of less than 64 KiB. */
    private static byte[] encode(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        var element = new ByteArrayOutputStream();
        element.write(tag);
        if (length > 0xff) {
            element.write(0x82);
            element.write(length >> 8);
        } else if (length > 0x7f) {
            element.write(0x81);
        }
        element.write(length);
        Arrays.stream(parts).forEach(element::writeBytes);
        return element.toByteArray();
    }
}
