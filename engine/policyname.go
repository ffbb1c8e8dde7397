package engine

import "strings"

// MaxPolicyName is how many bytes the name of a policy has at most.
const MaxPolicyName = 128

// IsPolicyName reports whether a policy name is valid. Names are lowercase.
func IsPolicyName(name string) bool {
	valid := name != "" && len(name) <= MaxPolicyName && !strings.Contains(name, "..") && !strings.Contains(name+"/", "//")
	for i, c := range []byte(name) {
		letter := c >= 'a' && c <= 'z' || c >= '0' && c <= '9'
		valid = valid && (letter || c == '_' || i > 0 && strings.IndexByte("-.:@/", c) >= 0)
	}
	return valid
}
