//go:build linux

package adopt

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const chosen = "Tr0ub4dor" + "-x9Qz71"

func planned(t *testing.T, text string) (*Plan, *file) { return plannedAs(t, ".env", text) }

func plannedAs(t *testing.T, name, text string) (*Plan, *file) {
	root := t.TempDir()
	p := &Plan{Paths: []string{root}, host: &Host{Root: t.TempDir(), Service: "web/shop", Environment: "prod", name: "web1"}, catalog: &catalog{taken: map[string]bool{}}}
	p.options.Include = []string{filepath.Join(root, name)}
	if err := errors.Join(os.WriteFile(filepath.Join(root, name), []byte(text), 0o600), p.confirmOwners(), p.survey(t.Context())); err != nil || len(p.taken()) != 1 {
		t.Fatalf("no file: %v", err)
	}
	c := p.candidates[0]
	assigned := p.assign(t.Context(), c)
	p.describe(c)
	for _, s := range c.secrets {
		s.field = passwordField
	}
	f, err := c.file()
	if err = errors.Join(assigned, err); err != nil {
		t.Fatal(err)
	}
	p.host.journal.Files = []*file{f}
	return p, f
}

func TestPlanExplainsCopies(t *testing.T) {
	const url = "DATABASE_URL=postgres://shop:" + chosen + "@db.internal/shop\n"
	const database = "DB_CONNECTION=pgsql\nDB_HOST=db.internal\nDB_USERNAME=shop_2019\nDB_PASSWORD="
	for _, c := range []struct {
		text, note     string
		secrets, holds int
	}{
		{"SMTP_PASSWORD=" + chosen + "\nBACKUP_PASSWORD=" + chosen, "They are separate secrets", 2, 0},
		{database + chosen + "\n# was " + chosen, "is stored as line 5", 1, 0},
		{database + chosen + "\nJOBDB_HOST=db.internal\nJOBDB_USER=shop_2019\nJOBDB_PASSWORD=" + chosen, "sets JOBDB_PASSWORD", 1, 0},
		{url + "DB_PASSWORD=" + chosen, "postgresql-shop sets DB_PASSWORD", 1, 0},
		{url + "DB_HOST=other.test\nDB_PASSWORD=" + chosen, "will not follow", 2, 0},
		{url + "DB_ROOT_PASSWORD=" + chosen, "will not follow", 2, 0},
		{database + "sunflower\nDUMP_ARGS=-psunflower", "Line 5 of", 1, 1},
		{database + "shop_2019\nbucket=shop_2019", "ordinary text", 1, 0},
	} {
		p, f := planned(t, c.text+"\n")
		if !strings.Contains(strings.Join(p.Notes, " "), c.note) || len(secretsOf(f)) != c.secrets || len(f.Holds) != c.holds {
			t.Errorf("%q: secrets %v, holds %v, notes %q", c.text, secretsOf(f), f.Holds, p.Notes)
		}
	}
}

func TestWholeFileNeedsNewCredentials(t *testing.T) {
	line := "SMTP_PASSWORD=" + chosen + "\n"
	p, _ := plannedAs(t, "a.ini", "[mail]\n"+line+"no valid line\n")
	s := p.candidates[0].secrets[0]
	for next, ok := range map[string]bool{line: false, strings.ReplaceAll(line, "9", "8"): true} {
		if _, err := p.host.checkRenewed(t.Context(), s, s.value, next); (err == nil) != ok {
			t.Errorf("%q: %v", next, err)
		}
	}
}

// Version 0.4.0 stored a daemon's file whole, and its servers must keep sharing that secret.
func TestFileStaysWholeWhileAServerUsesIt(t *testing.T) {
	text := "sql {\n password = " + chosen + "\n}\n"
	p, _ := plannedAs(t, "sql.conf", text)
	for server, want := range map[string]string{"{}": "a server already uses it that way (undo it on all servers)", "": ""} {
		s := &secret{location: location{"secret", "web/shop/prod/sql-conf"}, whole: true, value: text, custom: map[string]string{serverPrefix + "web2": server}}
		p.catalog.entries = []*entry{{s, map[uint32]string{1: text}}}
		if err := p.survey(t.Context()); err != nil || p.candidates[0].whyWhole != want || (p.candidates[0].places == nil) != (want != "") {
			t.Errorf("with the server %q: %q, %v", server, p.candidates[0].whyWhole, err)
		}
	}
}

func TestDamagedPlaceholders(t *testing.T) {
	_, f := planned(t, "SMTP_PASSWORD="+chosen+"\n")
	text, values := f.draft()
	for i := len("SMTP_PASSWORD="); i < len(text)-1; i++ {
		edited := &file{Parts: partsOf(slices.Concat(text[:i], text[i+1:]), values)}
		if edited.checkPlaceholders(f, values) == nil {
			t.Errorf("accepted without byte %d", i)
		}
	}
}

func TestEarlierValueIsNoEdit(t *testing.T) {
	at := location{"secret", "a"}
	parts := []part{{Text: []byte("A=")}, {Secret: at, Field: passwordField}, {Text: []byte("\n")}}
	for text, want := range map[string][2]bool{"A=1\n": {true, true}, "A=12\n": {true, true}, "A=3\n": {false, true}, "A=1\nB=2\n": {}, "": {}} {
		if got := [2]bool{renders(parts, map[location][]string{at: {"1", "12"}}, []byte(text)), renders(parts, nil, []byte(text))}; got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
}

func TestTextAroundACredentialIsKept(t *testing.T) {
	const command = "redis-server --requirepass "
	p, _ := planned(t, `COMMAND="`+command+chosen+` --save 60"`+"\n")
	for next, ok := range map[string]bool{"new": false, command + "new": false, command + "new --save 60": true} {
		if err := p.host.checkValue(t.Context(), p.candidates[0].secrets[0], next); (err == nil) != ok {
			t.Errorf("%q: %v", next, err)
		}
	}
}

func TestEqualValuesNeedEvidence(t *testing.T) {
	const mail, user = "SMTP_HOST=mail.test\n", "SMTP_USER=shop\n"
	for _, c := range []struct {
		first, second, service string
		samePath, merged       bool
	}{
		{"", "", "web/shop", true, true},
		{"", "", "web/shop", false, false},
		{"", "", "web/wiki", true, false},
		{mail, "SMTP_HOST=ldap.test\n", "web/shop", true, false},
		{mail + user, mail + "SMTP_USER=wiki\n", "web/shop", false, false},
		{"SMTP_SOCKET=/run/mail\n" + user, "SMTP_SOCKET=/run/mail\n" + user, "web/wiki", false, false},
		{"SMTP_HOST=[::1]:25\n" + user, "SMTP_HOST=[::1]:25\n" + user, "web/wiki", false, false},
		{mail + user, mail + user, "web/wiki", false, true},
	} {
		a, _ := planned(t, c.first+"SMTP_PASSWORD="+chosen+"\n")
		b, _ := planned(t, c.second+"SMTP_PASSWORD="+chosen+"\n")
		first, second := a.candidates[0], b.candidates[0]
		if b.catalog, b.host.Service, second.secrets = a.catalog, c.service, nil; c.samePath {
			second.path = first.path
		}
		if err := b.assign(t.Context(), second); err != nil || (second.secrets[0] == first.secrets[0]) != c.merged {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
