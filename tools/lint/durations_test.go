package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// otherDurations are the fields that keep a name of Vault's API or of the first release, by their
// files, and latency_ms, a measurement. Only a name of Vault's is a reason to add one.
var otherDurations = map[string]string{
	"auth.proto":            "token_explicit_max_ttl token_period",
	"auth_approle.proto":    "secret_id_ttl token_explicit_max_ttl token_max_ttl token_period token_ttl ttl",
	"auth_aws.proto":        "token_explicit_max_ttl token_max_ttl token_period token_ttl",
	"auth_cert.proto":       "ocsp_this_update_max_age token_explicit_max_ttl token_max_ttl token_period token_ttl",
	"auth_jwt.proto":        "clock_skew_leeway expiration_leeway max_age not_before_leeway token_explicit_max_ttl token_max_ttl token_period token_ttl",
	"auth_kubernetes.proto": "token_explicit_max_ttl token_max_ttl token_period token_ttl",
	"auth_ldap.proto":       "connection_timeout request_timeout token_explicit_max_ttl token_max_ttl token_period token_ttl",
	"auth_method.proto":     "default_lease_ttl lockout_counter_reset_duration lockout_duration max_lease_ttl system_default_lease_ttl system_max_lease_ttl",
	"auth_userpass.proto":   "token_explicit_max_ttl token_max_ttl token_period token_ttl",
	"aws_engine.proto":      "default_sts_ttl max_sts_ttl rotation_period ttl",
	"ceremony.proto":        "interval",
	"database.proto":        "default_ttl latency_ms max_connection_lifetime max_ttl rotation_period rotation_window ttl",
	"identity_token.proto":  "rotation_period ttl verification_ttl",
	"kv1.proto":             "lease_duration",
	"lease.proto":           "increment ttl",
	"ldap.proto":            "connection_timeout default_ttl max_ttl request_timeout rotation_period ttl",
	"mfa.proto":             "period",
	"options.proto":         "retry_after_ms",
	"pki.proto":             "max_ttl not_before_duration ttl",
	"pki_issuer.proto":      "interval_duration max_startup_backoff_duration min_startup_backoff_duration",
	"pki_acme.proto":        "max_ttl",
	"quota.proto":           "block_interval interval",
	"ssh.proto":             "max_ttl not_before_duration ttl",
	"sys.proto":             "default_lease_ttl max_lease_ttl round_trip_ms system_default_lease_ttl system_max_lease_ttl write_ms",
	"totp.proto":            "period",
	"transit_keys.proto":    "auto_rotate_period",
	"wrapping.proto":        "ttl",
	"approval.proto":        "max_ttl",
}

var (
	protoField    = regexp.MustCompile(`(?m)((?:^ *//.*\n)*)^ *(?:optional |repeated )?(u?int\d+|double|float|google\.protobuf\.Duration) (\w+) =`)
	durationName  = regexp.MustCompile(`(^|_)(seconds|secs?|ms|millis|minutes|hours|days|ttl|period|interval|duration|leeway|increment|age|lifetime|window|grace|timeout|delay|deadline)($|_)`)
	durationWords = regexp.MustCompile(`(?i)(\bseconds|// (for )?how (long|old))\b`)
)

// A duration in the API is a whole number of seconds, and its name ends with _seconds. By that
// ending the decoder takes "90d" for it, and the name without the ending.
func TestDurationsAreNamedAlike(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(root(t), "api/conclave/v1/*.proto"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no contract: %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		file = filepath.Base(file)
		others, found := strings.Fields(otherDurations[file]), map[string]bool{}
		for _, m := range protoField.FindAllStringSubmatch(string(text), -1) {
			comment, kind, name := m[1], m[2], m[3]
			duration := durationName.MatchString(name) || durationWords.MatchString(comment) || strings.HasSuffix(kind, "Duration")
			if !duration || kind == "uint64" && strings.HasSuffix(name, "_seconds") {
				continue
			}
			if found[name] = true; !slices.Contains(others, name) {
				t.Errorf("%s: %s looks like a duration; make it a uint64 whose name ends with _seconds", file, name)
			}
		}
		for _, name := range others {
			if !found[name] {
				t.Errorf("%s has no duration %s; take it out of otherDurations", file, name)
			}
		}
	}
}
