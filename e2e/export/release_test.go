//go:build accept && linux

package export

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The recorded clusters of the releases have every type of mount.
func TestSnapshotsOfReleases(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"36c3223b", "0a475844", "500d2d18", "1f66a7ac", "b89d4306"} {
		var f struct {
			Shares []string
			Kept   map[string]string
			Home   []byte
		}
		compressed := must(os.ReadFile(filepath.Join("../compat/testdata", release, "fixture.json.gz")))
		if err := json.NewDecoder(must(gzip.NewReader(bytes.NewReader(compressed)))).Decode(&f); err != nil {
			t.Fatal(err)
		}
		tar := exec.CommandContext(t.Context(), "tar", "-x", "-m", "--no-same-owner")
		tar.Dir, tar.Stdin = t.TempDir(), bytes.NewReader(f.Home)
		must(tar.Output())
		file := filepath.Join(tar.Dir, "saved.snapshot")
		plain, all := must(export(t, file, f.Shares)), must(export(t, file, f.Shares, "--include-non-exportable"))
		for path, want := range map[string]string{
			"aws/config/root": f.Kept["iam_secret"], "auth/aws/config/client": f.Kept["iam_secret"], "aws/static-roles/legacy": f.Kept["aws_static_secret"],
			"ldap/static-role/reports": f.Kept["ldap_static"], "auth/ldap/config": "bindpass:initial", "auth/kubernetes/config": "jwt:reviewer",
			"auth/people/users/alice": "$argon2id$", "identity/entity/id/" + f.Kept["alice_id"]: "mount_type:userpass", "auth/token/roles/nomad": "prod-*",
		} {
			if want == "" || !strings.Contains(fmt.Sprint(plain.items[path]), want) {
				t.Errorf("%s of %s lacks %q", path, release, want)
			}
		}
		keys := 0
		for path, data := range all.items {
			if !strings.HasPrefix(path, "secret/") && (strings.Contains(fmt.Sprint(data), "PRIVATE KEY") || strings.Contains(path, "/enrollment/")) {
				keys++
				if without := plain.items[path]; without["private_key"] != nil || without["versions"] != nil || without["key"] != nil || plain.omitted[path] == "" {
					t.Errorf("without the flag, the key %s of %s is exported or not listed", path, release)
				}
			}
		}
		if keys != 7 {
			t.Errorf("%s has %d keys of PKI, SSH, identity tokens and MFA, want 7", release, keys)
		}
	}
}
