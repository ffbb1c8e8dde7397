//go:build linux

package adopt

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/codec"
)

func hostWith(name, text, quoting string, s *secret) *Host {
	h := &Host{name: name}
	h.journal.Serial = name
	h.journal.Files = []*file{{Path: "/etc/backup.conf", Checked: true, Parts: []part{{Text: []byte(text)}, {Secret: s.location, Field: passwordField, Quoting: quoting}}}}
	return h
}

// Only the files of the server that ran the command were checked, and no password policy.
func TestEveryServerMustHoldANewValue(t *testing.T) {
	s := &secret{location: location{"secret", "a"}, value: "old"}
	s.custom = map[string]string{serverPrefix + "web2": hostWith("web2", "k=", "ini-word", s).self(s.location, maxRecorded)}
	h := hostWith("web1", "", "json", s)
	for marks, fits := range map[string]bool{"-_.": true, "!": false, "$": false} {
		if err := h.checkValue(t.Context(), s, "new"+marks); (err == nil) != fits || !fits && !strings.Contains(err.Error(), "web2") {
			t.Errorf("a value with %s: %v", marks, err)
		}
		unfit, err := h.unfitForPolicy(s, fmt.Sprintf("length = 20\nrule \"charset\" { charset = %q }", "abc123"+marks))
		if err != nil || (unfit == nil) != fits {
			t.Errorf("a policy with %s: %v, %v", marks, unfit, err)
		}
	}
}

func TestRepeatedAdoptionRestrictsReleasedTemplates(t *testing.T) {
	for _, c := range []struct{ text, value, role, want, advice string }{
		{"# c\nKEY=", "old", "", "ini-double-literal", "Repeat"},
		{"KEY=", "old$", "", "ini-double-inert", "Repeat"},
		{"KEY=", "o`ld", "", "ini-double", "single quotes"},
		{"KEY=", "old!", "database/static-creds/a", "ini-double-inert", "Repeat"},
		{"[mail]\nKEY=", "old", "", "ini-double-inert", "Repeat"},
		{"declare -x KEY=", "old", "", "ini-double-literal", "Repeat"},
		{"KEY = ", "old", "", "ini-double", ""},
	} {
		s := &secret{location: location{"secret", "a"}, value: c.value, role: c.role}
		p, r := &Plan{host: hostWith("web1", c.text, "ini-double", s)}, new(Report)
		f := p.host.journal.Files[0]
		r.warnOfExecutable(f, map[location]*secret{s.location: s})
		err := p.restrictQuotings(func(location) (*secret, error) { return s, nil })
		if err != nil || f.Parts[1].Quoting != c.want || (r.Done == nil) != (c.advice == "") || !strings.Contains(fmt.Sprint(r.Done), c.advice) {
			t.Errorf("%+v: %s, %v, %v", c, f.Parts[1].Quoting, r.Done, err)
		}
	}
}

func TestAnEditNamesTheReader(t *testing.T) {
	for _, c := range []struct {
		last, stored, rejected string
		warns                  bool
	}{
		{"", "a==", "7^29", true},
		{"# conclave:reader python", "7^29", "a;b", false},
		{"# conclave:reader php", "old", "a==", false},
	} {
		s := &secret{location: location{"secret", "a"}, value: c.stored}
		h, r := hostWith("web1", "[a]\nk = ", "ini-plain-noexpr", s), new(Report)
		f := h.journal.Files[0]
		f.Parts[1].Key = "a.k"
		f.Parts = append(f.Parts, part{Text: []byte("\n" + c.last)})
		err := f.checkEdit(t.Context(), map[location]*secret{s.location: s}, h.name)
		if r.warnOfPHP(f, "a==", s.location); err != nil || h.unfitFile(s, c.rejected) == "" || (r.Done != nil) != c.warns {
			t.Errorf("%+v: %s, %q, %v", c, f.Parts[1].Quoting, r.Done, err)
		}
		s.value, f.Parts[2].Text = "old", nil
		if err := f.checkEdit(t.Context(), map[location]*secret{s.location: s}, h.name); err != nil || h.unfitFile(s, "7^29") == "" {
			t.Errorf("%+v, without the name: %s, %v", c, f.Parts[1].Quoting, err)
		}
	}
}

// "adopt replace" must not store a value that the agent then rejects.
func TestCommandsFollowTheAgentsQuotings(t *testing.T) {
	s := &secret{location: location{"secret", "a"}}
	for recorded, fits := range map[string]bool{"ini-plain-noexpr": false, "ini-plain": true, "none": true} {
		h := hostWith("web1", "k = ", "ini-plain", s)
		h.Root, h.Service, h.Environment = t.TempDir(), "web/shop", "prod"
		f := h.journal.Files[0]
		record := fmt.Appendf(nil, `{"Quotings": %q}`, codec.NewNarrowing(string(f.template()), []string{recorded}))
		err := errors.Join(makeDir(filepath.Dir(h.journalFile()), 0o700), makeDir(filepath.Dir(h.changeRecord(f)), 0o700),
			os.WriteFile(h.changeRecord(f), record, 0o600), h.save(), h.Load())
		if unfit := h.unfitFile(s, "7^29"); err != nil || (unfit == "") != fits {
			t.Errorf("%s: %q, %v", recorded, unfit, err)
		}
	}
}
