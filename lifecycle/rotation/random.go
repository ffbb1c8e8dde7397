package rotation

import (
	"crypto/rand"
	"encoding/json"
	"math/big"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

// generateRandom returns the next value of a schedule with the Random rotator.
func (t *secretTx) generateRandom(s *conclavev1.RotationSchedule) (*conclavev1.Value, error) {
	current, err := t.stored().Value(t.call(), 0)
	if err != nil {
		return nil, err
	}
	old, _ := object.Text(object.Get(current.GetObject(), s.Field))
	fields := map[string]string{s.Field: randomLike(string(old))}
	switch {
	case t.IssuedElsewhere:
		return nil, fault.New(fault.Precondition, "%s has the custom metadata issued_by=elsewhere, and its issuer would not know a random value; use a script, or remove that key", t.Path)
	case issuedForm.Match(old):
		return nil, fault.New(fault.Precondition, "%s has the format of a key that another system issues, and that system would reject a random one; "+
			"rotate it with a script, or store a new key from its issuer; see 'conclave env set --help'", s.Name)
	case fields[s.Field] == "":
		return nil, fault.New(fault.Precondition, "random keeps the length and encoding of a value, which must be one key of 16 to 1000 characters; store such a key first")
	case s.PreviousField == "":
	case t.r.Compromised || t.Compromised != nil:
		fields[s.PreviousField] = randomLike(string(old))
	default:
		fields[s.PreviousField] = string(old)
	}
	patch, err := json.Marshal(fields)
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: object.Merge(current.GetObject(), patch)}}, err
}

var (
	keyForm  = lazyregexp.New(`^(base64:|hex:|0x)?([^\s",]{16,1000}?)(=*\n?)$`)
	uuidForm = lazyregexp.New(`^\w{8}(-\w{4}){3}-\w{12}$`)
	// issuedForm has the prefixes by which issuers mark their keys, and the form of a signed JWT.
	issuedForm = lazyregexp.New(`^(` + strings.Join([]string{
		`[a-z]{2,8}_(live|test|prod)_`, `whsec_`, // Stripe, and the vendors that follow it
		`gh[opsur]_`, `github_pat_`, `gl(pat|dt|rt|ptt|cbt|oas)-`, `ATATT`, // code hosts
		`npm_`, `pypi-`, `dckr_pat_`, `hf_`, // registries
		`A[KS]IA[A-Z0-9]{16}`, `AIza`, `GOCSPX-`, `ya29\.`, `do[opr]_v1_`, `dapi[0-9a-f]{32}`, // clouds
		`xox[a-z][-.]`, `xapp-`, `SG\.`, `SK[0-9a-f]{32}`, `key-[0-9a-f]{32}`, `xkeysib-`, `[0-9a-f]{32}-us[0-9]`, `[0-9]{8,10}:AA`, // messages
		`sk-(ant|proj|svcacct|admin|or)-`, `sk-[[:alnum:]]{32}`, `shp(at|ca|pa|ss)_`, `sq0(atp|csp)-`, `sntry[su]_`, `lin_api_`, `glsa_`, `glc_`, `NRAK-`, `PMAK-`,
		`hv[sbr]\.`, `dp\.(pt|st|sa)\.`, `AGE-SECRET-KEY-`, `eyJ[\w-]+\.[\w-]+\.`,
	}, "|") + `)`)
)

// randomLike returns a key with the length and encoding of another, or "" if that is no key.
// Letters and digits are valid in every variant of base64, so the variant need not be known.
func randomLike(old string) string {
	const digits, upper = "0123456789", "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	parts := keyForm.FindStringSubmatch(old)
	if parts == nil || strings.Contains(old, "://") {
		return ""
	}
	key, isUUID := []byte(parts[2]), uuidForm.MatchString(parts[2])
	if isUUID {
		parts[2] = strings.ReplaceAll(parts[2], "-", "")
	}
	// The last character of base32 and base64 can have unused bits, which must be zero.
	alphabet, last := digits+upper+strings.ToLower(upper), "AQgw"
	for _, smaller := range [][2]string{{upper + "234567", "AQ"}, {digits + "ABCDEF"}, {digits + "abcdef"}} {
		if strings.Trim(parts[2], smaller[0]) == "" {
			alphabet, last = smaller[0], smaller[1]
		}
	}
	for i := range key {
		if i == len(key)-1 && last != "" {
			alphabet = last
		}
		if n, _ := rand.Int(rand.Reader, big.NewInt(int64(len(alphabet)))); !isUUID || key[i] != '-' && i != 14 && i != 19 { // its version and variant
			key[i] = alphabet[n.Int64()]
		}
	}
	return parts[1] + string(key) + parts[3]
}
