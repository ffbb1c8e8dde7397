package credfile

import (
	"path"
	"strings"
)

// parseKeyTable reads the files in which a daemon keeps shared keys without a name.
func parseKeyTable(d *document) {
	name, whole := path.Base(d.path), d.trimmed(0, len(d.text))
	column := func(n int, separator string) {
		d.lines(0, len(d.text), func(line field) {
			if all := d.fields(line); len(all) > n && line.value[0] != '#' && strings.Contains(all[n].value, separator) {
				d.guess("password", after(all[n], strings.LastIndex(all[n].value, ":")+1))
			}
		})
	}
	const staticKey = "-----BEGIN OpenVPN Static key V1-----\n"
	if i := strings.Index(d.text, staticKey); i >= 0 {
		start := i + len(staticKey)
		if n := strings.Index(d.text[start:], "-----"); n >= 512 {
			d.addGuess(EncryptionKey, d.trimmed(start, start+n))
		}
	}
	switch {
	case strings.HasSuffix(name, "keys") && containsAny(d.path, "ntp", "chrony", "/ha.d/"), strings.HasSuffix(d.path, "davfs2/secrets"), name == "l2tp-secrets":
		column(2, "")
	case strings.HasPrefix(name, "pam_radius") || among(name, "psk.txt jmxremote.password hostapd.wpa_psk") || strings.HasSuffix(d.path, "/raddb/server"):
		column(1, "")
	case among(name, "passwd.client psk.secrets") || strings.Contains(d.text, "\nchpasswd:"):
		column(0, ":")
	case strings.Count(whole.value, "\n") == 1 && !strings.ContainsAny(whole.value, " =:") && containsAny(name, "auth", "pass", "cred", "login"):
		d.guess("password", after(whole, strings.Index(whole.value, "\n")+1))
	case (strings.HasSuffix(name, "keyfile") || path.Ext(name) == ".key") && !strings.Contains(name, "pub") && len(whole.value) < 2*maxLiteral &&
		len(decodeBase64(whole.value)) >= minKey && isGenerated(whole.value):
		d.addGuess(EncryptionKey, whole)
	}
}
