package class

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Starts returns when a value became valid that expires at the given time. Both are Unix seconds.
// It returns 0 if the value does not say.
func Starts(c conclavev1.Class, v Value, expires int64) int64 {
	switch v = v.plain(); c {
	case conclavev1.Class_CLASS_TLS_CERT:
		all, _, _ := certificatesAndKey(v)
		for _, cert := range all {
			if cert.expires.Unix() == expires {
				return cert.starts.Unix()
			}
		}
	case conclavev1.Class_CLASS_TOKEN:
		word, _ := v.word(partFields[c]...)
		return max(jwtTime(word, "iat"), jwtTime(word, "nbf"))
	case conclavev1.Class_CLASS_SSH_KEY:
		line, _ := v.word("public_key")
		return sshStarts(line)
	}
	return 0
}
