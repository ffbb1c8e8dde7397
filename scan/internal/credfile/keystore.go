package credfile

import (
	"bytes"
	"path"
	"strings"

	"golang.org/x/crypto/cryptobyte"
	"golang.org/x/crypto/cryptobyte/asn1"
)

// ParseKeyFile recognizes a file that is a key as a whole. It returns an empty rule for other
// files.
func ParseKeyFile(filePath string, file []byte) (rule, class string) {
	switch {
	case bytes.HasPrefix(file, []byte("PuTTY-User-Key-File-")) && bytes.Contains(file, []byte("Private-Lines:")):
		return "putty-key", SSHKey
	case bytes.HasPrefix(file, []byte{0xfe, 0xed, 0xfe, 0xed}) && bytes.Contains(file, []byte(oidJavaKeyProtector)):
		return "java-keystore", TLSCert
	case bytes.HasPrefix(file, []byte{5, 2, 0, 0}) && strings.Contains(path.Base(filePath), "keytab"):
		return "kerberos-keytab", EncryptionKey
	}
	var body, first cryptobyte.String
	var version int
	var tag asn1.Tag
	if der := cryptobyte.String(file); !der.ReadASN1(&body, asn1.SEQUENCE) || !der.Empty() || !body.ReadASN1Integer(&version) || !body.ReadAnyASN1(&first, &tag) {
		return "", ""
	}
	switch {
	case version == 3 && bytes.HasPrefix(first, []byte(oidPKCS7Data)): // RFC 7292
		if bytes.Contains(first, []byte(oidKeyBag+"\x01")) || bytes.Contains(first, []byte(oidKeyBag+"\x02")) {
			return "pkcs12-key", TLSCert
		}
	case version == 0 && tag == asn1.SEQUENCE && body.PeekASN1Tag(asn1.OCTET_STRING), // PKCS #8
		version == 0 && tag == asn1.INTEGER && len(first) >= 64,      // PKCS #1
		version == 1 && tag == asn1.OCTET_STRING && len(first) >= 28: // SEC 1
		return "der-private-key", TLSCert
	}
	return "", ""
}

// Object identifiers in DER. A trust store, which holds only certificates, has no key bag.
const (
	oidPKCS7Data        = "\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01"
	oidKeyBag           = "\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01"
	oidJavaKeyProtector = "\x06\x0a\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01"
)

// PrivateKey returns a PEM block as a file would hold it, and its class. The block may be indented,
// or be a string with escaped line ends.
func PrivateKey(filePath, block string) (value, class string) {
	var b strings.Builder
	for line := range strings.Lines(strings.NewReplacer(`\\n`, "\n", `\r`, "", `\n`, "\n", `\/`, "/").Replace(block)) {
		b.WriteString(strings.TrimSpace(line) + "\n")
	}
	header, _, _ := strings.Cut(block, "PRIVATE")
	switch p := plainPath(filePath); {
	case containsAny(header, "SSH", "DSA") || containsAny(p, "/.ssh/", "/ssh_host_", "/id_"):
		return b.String(), SSHKey
	case strings.Contains(header, "PGP"):
		return b.String(), EncryptionKey
	}
	return b.String(), TLSCert
}
