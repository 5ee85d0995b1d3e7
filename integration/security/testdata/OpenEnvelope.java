import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import javax.crypto.Cipher;
import javax.crypto.spec.GCMParameterSpec;
import javax.crypto.spec.SecretKeySpec;

/** Decrypts a body. The arguments are the key in hex, the message's id, and the body in hex. */
public class OpenEnvelope {
    static final long MAGIC_AND_VERSION = 0xFF25676F63617001L;

    public static void main(String[] args) throws Exception {
        byte[] key = HexFormat.of().parseHex(args[0]), body = HexFormat.of().parseHex(args[2]);
        ByteBuffer in = ByteBuffer.wrap(body);
        if (in.getLong() != MAGIC_AND_VERSION) {
            throw new IllegalArgumentException("not an envelope of version 1");
        }
        String keyId = field(in), tenantHeader = field(in), tenant = field(in); // they select the key
        int nonce = in.position();

        Cipher cipher = Cipher.getInstance("AES/GCM/NoPadding");
        cipher.init(Cipher.DECRYPT_MODE, new SecretKeySpec(key, "AES"), new GCMParameterSpec(128, body, nonce, 12));
        cipher.updateAAD(body, 0, nonce);
        cipher.updateAAD(args[1].getBytes(StandardCharsets.UTF_8));
        byte[] plaintext = cipher.doFinal(body, nonce + 12, body.length - nonce - 12);
        System.out.print(keyId + " " + tenantHeader + "=" + tenant + " " + new String(plaintext, StandardCharsets.UTF_8));
    }

    static String field(ByteBuffer in) {
        byte[] text = new byte[Short.toUnsignedInt(in.getShort())];
        in.get(text);
        return new String(text, StandardCharsets.UTF_8);
    }
}
