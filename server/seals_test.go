package server_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/server"
)

func TestSealBlocks(t *testing.T) {
	t.Parallel()
	const aws = `seal "awskms" {;region = "eu-west-1";kms_key_id = "k";`
	for block, want := range map[string]string{
		`seal "file" { path = "/missing" }`:                       "", // a seal that is down must not stop the node
		aws + `credentials_file = "/c";}`:                         "",
		`seal "exec" { command = ["/p", "a"] }`:                   "",
		`seal "gcpckms" {}`:                                       "key_ring is required",
		`seal "gcpckms" { crypto_key = "projects/p" }`:            "short names",
		`seal "ocikms" {}`:                                        "the type must be",
		`seal "file" {}`:                                          "path is required",
		`seal "file" { path = "key" }`:                            "path must be an absolute path",
		`seal "file" { path = "/data/a/../k" }`:                   "path must be outside data_dir",
		`seal "file" { path = "/sinks/k" }`:                       "path must be outside audit_sink_dir",
		`seal "file" { region = "x" }`:                            "region is not a setting of the type file",
		`seal "file" { name = "../x" }`:                           "the name of a seal",
		`seal "file" {};seal "file" {}`:                           "another seal has the same name",
		`seal "exec" { command = ["sh"] }`:                        "command must be an absolute path",
		`seal "exec" { command = [] }`:                            "command is required",
		aws + `}`:                                                 "set either identity or credentials_file",
		aws + `identity = "managed";}`:                            "identity must be one of: instance",
		`seal "awskms" { region = "x.example/" }`:                 "region must be the code of a region",
		`seal "transit" { address = "http://vault.example" }`:     "address must use https",
		`seal "transit" { key_name = "k" }`:                       "set token_file",
		`seal "transit" { tls_client_key = "/k" }`:                "must be set together",
		`seal "azurekeyvault" { client_secret_file = "/secret" }`: "requires tenant_id and client_id",
	} {
		file := filepath.Join(t.TempDir(), "node.hcl")
		text := `node_id = "n1";data_dir = "/data";audit_sink_dir = "/sinks";advertise = "127.0.0.1";` + block + ";"
		if err := os.WriteFile(file, []byte(strings.ReplaceAll(text, ";", "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := server.ReadConfig(file); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", block, err, want)
		}
	}
}

func TestDiagnoseFindsWhatARestartWouldLack(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "node.hcl")
	text := fmt.Sprintf(`node_id = "n1";data_dir = %q;advertise = "127.0.0.1";listen {;public = %q;`+
		`http = %[3]q;api = %[3]q;peer = %[3]q;gossip = %[3]q;telemetry = %[3]q;};`, dir, taken.Addr(), "127.0.0.1:0")
	if err := errors.Join(os.WriteFile(file, []byte(strings.ReplaceAll(text, ";", "\n")), 0o600),
		os.Mkdir(filepath.Join(dir, "seals"), 0o700), os.WriteFile(filepath.Join(dir, "seals", "kms.1.id.root"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	found := server.Diagnose(t.Context(), file)
	for check, want := range map[string]string{"ports": taken.Addr().String(), "seals": "seals remove kms"} {
		if !slices.ContainsFunc(found, func(f server.Finding) bool {
			return f.Check == check && f.Result == server.Failed && strings.Contains(f.Detail, want)
		}) {
			t.Errorf("no failure of %s names %q: %v", check, want, found)
		}
	}
}
