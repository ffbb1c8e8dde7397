package core_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// playCA applies steps of the form "ACTION MOUNT first|last" to the certificates of a root in
// "pki", and returns the warnings of the last import. The mount "sub" must issue exactly until the
// CA ends. The mount "copy" never has the key.
func playCA(t *testing.T, steps ...string) (warnings string) {
	s := scenario.New(t, pki.Engine()).Unseal()
	for _, m := range []string{"pki", "second", "copy"} {
		s.Op(engine.Write, "sys/mounts/"+m, `{"type": "pki"}`)
	}
	root := s.Op(engine.Write, "pki/root/generate/exported", `{"common_name": "Root", "issuer_name": "root", "key_type": "ec", "ttl": "99h"}`)
	subMount(s, "root", "")
	certs := map[string]string{"first": root.Text("certificate"), "last": root.Text("certificate")}
	ended, banned := false, map[string]bool{} // by mount
	for n, step := range steps {
		words := strings.Fields(step)
		action, m, bundle := words[0], words[1], certs[words[2]]
		hasKey := m == "pki" || m == "second"
		if hasKey {
			bundle += "\n" + root.Text("private_key")
		}
		body := fmt.Sprintf(`{"pem_bundle": %q}`, bundle)
		issuer := func() (path string) {
			for id := range s.Op(engine.Write, m+"/config/ca", body)["mapping"].(map[string]any) {
				path = m + "/issuer/" + id
			}
			return path
		}
		switch {
		case action == "reissue" && hasKey:
			key := s.Op(engine.Read, issuer(), "").Text("key_id")
			path, input := m+"/issuers/generate/root/existing", fmt.Sprintf(`{"common_name": "Root", "key_ref": %q, "ttl": "99h"}`, key)
			if banned[m] {
				s.Rejects(engine.Write, path, input, "generate a new key")
			} else {
				certs["last"] = s.Op(engine.Write, path, input).Text("certificate")
			}
		case action == "compromise":
			s.Op(engine.Write, issuer()+"/revoke", `{"reason": "key_compromise"}`)
			ended, banned[m] = ended || m != "copy", true
		case action == "retire" && hasKey:
			rotation := issuer() + "/rotation"
			s.Op(engine.Write, rotation, "")
			s.Op(engine.Write, rotation+"/switch", `{"force": true}`)
			s.Op(engine.Write, rotation+"/retire", `{"force": true}`)
			ended = true
		case action == "delete":
			s.Op(engine.Delete, issuer(), "")
		case action == "disable" && m != "sub":
			delete(banned, m)
			s.Op(engine.Delete, "sys/mounts/"+m, "")
			s.Op(engine.Write, "sys/mounts/"+m, `{"type": "pki"}`)
		default:
			warnings = warningsOf(s, m+"/config/ca", body)
		}
		if _, err := s.As("", engine.Write, "sub/issue/web", `{"common_name": "a"}`); (err != nil) != ended {
			t.Fatalf("after %q, issuing: %v", steps[:n+1], err)
		}
		roots, _ := s.FetchCRL("sub/trust/roots") // it fails without a valid root
		if ended && (strings.Contains(string(roots), certs["first"]) || strings.Contains(string(roots), certs["last"])) {
			t.Fatalf("after %q, the root is published", steps[:n+1])
		}
	}
	return warnings
}

func TestAnEndedCAStaysEnded(t *testing.T) {
	t.Parallel()
	for _, m := range []string{"copy", "sub"} {
		playCA(t, "import "+m+" first", "reissue pki first", "delete pki first", "compromise pki last", "delete pki last", "import pki first")
	}
	for _, end := range []string{"retire", "compromise"} {
		if got := playCA(t, end+" pki first", "disable pki first", "import second first"); !strings.Contains(got, "other mounts (sub)") {
			t.Errorf("%s: the warnings are %q", end, got)
		}
	}
	r := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	for range testsize.Rounds(100, 20) {
		var steps []string
		for range 16 {
			steps = append(steps, pick("reissue", "import", "compromise", "retire", "delete", "delete", "disable")+" "+pick("pki", "pki", "second", "sub", "copy")+" "+pick("first", "last"))
		}
		playCA(t, steps...)
	}
}
