package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** Reads files and addresses as people save and type them (docs/reference/input.md). */
final class Input {
    private static final int TEXT_BYTES_MAX = 4 << 20;
    private static final char BYTE_ORDER_MARK = 0xfeff;
    private static final Pattern ITEM = Pattern.compile("[^,\\s]+", Pattern.UNICODE_CHARACTER_CLASS);
    private static final Pattern CERTIFICATE = Pattern.compile("-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----");

    private Input() {}

    /** Reads a small file in UTF-8, without its byte order mark. */
    static String readText(Path file) {
        try (InputStream input = Files.newInputStream(file)) {
            byte[] bytes = input.readNBytes(TEXT_BYTES_MAX + 1);
            if (bytes.length > TEXT_BYTES_MAX) {
                throw Context.invalid(file + " is larger than " + (TEXT_BYTES_MAX >> 20) + " MiB; check its path");
            }
            String text = UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
            // Without a byte order mark, UTF-16 can be valid UTF-8 in which every other character is NUL.
            if (text.indexOf(0) >= 0) {
                throw new CharacterCodingException();
            }
            return text.indexOf(BYTE_ORDER_MARK) == 0 ? text.substring(1) : text;
        } catch (CharacterCodingException error) {
            throw Context.invalid(file + " is not UTF-8 text; save it as UTF-8 (Windows PowerShell writes UTF-16 by default)");
        } catch (NoSuchFileException error) {
            throw Context.invalid("could not read " + file + ": the file does not exist");
        } catch (IOException error) {
            throw Context.invalid("could not read " + file + ": " + error);
        }
    }

    static Json parseContext(String text) {
        if (text.isBlank()) {
            throw new IllegalArgumentException("the file is empty; get a new context with `palisade access renew`");
        }
        try {
            return Json.parse(text);
        } catch (IllegalArgumentException error) {
            if (Pattern.compile("}\\s*\\{").matcher(text).find()) {
                throw new IllegalArgumentException("it has more than one JSON object; keep only the newest object");
            }
            boolean hasTrailingComma = Pattern.compile(",\\s*[\\]}]").matcher(text).find();
            throw hasTrailingComma ? new IllegalArgumentException("it has a trailing comma") : error;
        }
    }

    /** Leaves out what is around the certificates, such as a private key, at which the JDK would stop. */
    static String certificatesOf(String pem) {
        String found = CERTIFICATE.matcher(pem).results().map(MatchResult::group).collect(Collectors.joining("\n"));
        return found.isEmpty() ? pem : found;
    }

    /** Returns each address once. https:// needs {@code hasTls}, so that nobody who asks for TLS goes without it. */
    static List<Endpoint> parseEndpoints(List<String> texts, boolean hasTls) {
        return ITEM.matcher(String.join(",", texts)).results().map(item -> parseEndpoint(item.group(), hasTls)).distinct().toList();
    }

    private static Endpoint parseEndpoint(String item, boolean hasTls) {
        if (!hasTls && item.matches("(?i)https://.*")) {
            throw Context.invalid("an endpoint must have the form host:port, but is \"" + item
                    + "\"; TLS needs a context with an `authority`, so name one, or remove https://");
        }
        return Endpoint.parse(item.replaceAll("(?i)^https?://|(?<!/)/+$", ""));
    }
}
