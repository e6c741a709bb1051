package coracle.client.internal.transport;

import java.io.ByteArrayOutputStream;
import java.security.PublicKey;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;

/** The parts of DER files for which the JDK has no public API. */
final class Der {
    private static final int SEQUENCE = 0x30;
    private static final int OCTET_STRING = 0x04;
    private static final int TAGGED_ZERO = 0xa0;
    private static final byte[] VERSION_ZERO = {0x02, 0x01, 0x00};
    private static final String ANY_PURPOSE = "551d2500";

    /** Whom a certificate identifies. */
    enum Purpose {
        SERVER("2b06010505070301"),
        CLIENT("2b06010505070302");

        private final String oid;

        Purpose(String oid) {
            this.oid = oid;
        }
    }

    private record Element(int tag, byte[] data) {}

    private Der() {}

    static boolean isSequence(byte[] der) {
        return der.length > 0 && der[0] == SEQUENCE;
    }

    /** Reads the lists of trusted and rejected purposes that OpenSSL appends to a TRUSTED CERTIFICATE. */
    static boolean isTrusted(byte[] certificate, Purpose purpose) {
        return elements(certificate).stream()
                .skip(1)
                .flatMap(settings -> elements(settings.data()).stream())
                .filter(list -> list.tag() == SEQUENCE || list.tag() == TAGGED_ZERO)
                .allMatch(list -> names(list, purpose) == (list.tag() == SEQUENCE));
    }

    private static boolean names(Element list, Purpose purpose) {
        return elements(list.data()).stream()
                .map(oid -> HexFormat.of().formatHex(oid.data()))
                .anyMatch(List.of(purpose.oid, ANY_PURPOSE)::contains);
    }

    /** Wraps a PKCS #1 or SEC 1 key. PKCS #8 needs the same algorithm identifier as the public key. */
    static byte[] toPkcs8(byte[] key, PublicKey publicKey) {
        Element algorithm =
                elements(elements(publicKey.getEncoded()).get(0).data()).get(0);
        return encode(SEQUENCE, VERSION_ZERO, encode(SEQUENCE, algorithm.data()), encode(OCTET_STRING, key));
    }

    /** Returns the elements up to the first malformed one. */
    private static List<Element> elements(byte[] der) {
        var found = new ArrayList<Element>();
        int position = 0;
        while (position + 2 <= der.length) {
            int lengthBytes = der[position + 1] < 0 ? der[position + 1] & 0x7f : 0;
            int start = position + 2 + lengthBytes;
            if (lengthBytes > 3 || start > der.length) {
                break;
            }

            int length = lengthBytes == 0 ? der[position + 1] & 0x7f : 0;
            for (int index = position + 2; index < start; index++) {
                length = length << 8 | der[index] & 0xff;
            }
            if (start + length > der.length) {
                break;
            }

            found.add(new Element(der[position] & 0xff, Arrays.copyOfRange(der, start, start + length)));
            position = start + length;
        }
        return found;
    }

    private static byte[] encode(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        var der = new ByteArrayOutputStream();
        der.write(tag);
        if (length > 0xff) {
            der.write(0x82);
            der.write(length >> 8);
        } else if (length > 0x7f) {
            der.write(0x81);
        }
        der.write(length);
        Arrays.stream(parts).forEach(der::writeBytes);
        return der.toByteArray();
    }
}
