package coracle.client.internal.transport;

import java.io.ByteArrayOutputStream;
import java.math.BigInteger;
import java.security.PublicKey;
import java.util.Arrays;

/** Converts private keys to PKCS #8, the only format that the JDK reads. */
final class Der {
    private static final int SEQUENCE = 0x30;
    private static final int OCTET_STRING = 0x04;
    private static final byte[] VERSION_ZERO = {0x02, 0x01, 0x00};

    private Der() {}

    /** Wraps a PKCS #1 or SEC 1 key. PKCS #8 needs the same algorithm identifier as the public key. */
    static byte[] toPkcs8(byte[] key, PublicKey publicKey) {
        byte[] algorithm = firstContent(firstContent(publicKey.getEncoded()));
        return encode(SEQUENCE, VERSION_ZERO, encode(SEQUENCE, algorithm), encode(OCTET_STRING, key));
    }

    /** Returns the content of the first element. The JDK has encoded it, so it is well-formed. */
    private static byte[] firstContent(byte[] der) {
        int start = 2 + (der[1] < 0 ? der[1] & 0x7f : 0);
        int length = der[1] < 0 ? new BigInteger(1, der, 2, start - 2).intValueExact() : der[1];
        return Arrays.copyOfRange(der, start, start + length);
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
