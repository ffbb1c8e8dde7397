package ldap

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const sampleLDIF = `version: 1
# a comment
 that is folded
dn: cn=a,
 dc=test
objectClass: top
sn:: TcO8bGxlcg==
objectclass: person

dn: cn=g,dc=test
changetype: modify
add: member
member: cn=a,dc=test
-
delete: description

dn: cn=b,dc=test
changetype: delete
`

func TestLDIFVariants(t *testing.T) {
	const want = "[{cn=a,dc=test add [{0 {objectClass [top person]}} {0 {sn [Müller]}}]} " +
		"{cn=g,dc=test modify [{0 {member [cn=a,dc=test]}} {1 {description []}}]} {cn=b,dc=test delete []}]"
	for name, text := range map[string]string{
		"plain":            sampleLDIF,
		"Windows":          "\ufeff" + strings.ReplaceAll(sampleLDIF, "\n", "\r\n"),
		"no final newline": strings.TrimSpace(sampleLDIF),
		"blanks":           "\n\n" + strings.ReplaceAll(sampleLDIF, "\n\n", " \n  \n\n"),
		"base64":           base64.StdEncoding.EncodeToString([]byte(sampleLDIF)) + "\n",
	} {
		r := &conclavev1.LDAPRole{CreationLdif: text}
		decodeTemplates(r)
		if got, err := parseLDIF(r.CreationLdif); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
}

func TestInvalidRoles(t *testing.T) {
	const dn = "dn: cn={{.Username}},dc=test\n"
	for creation, want := range map[string]string{
		"":                                              "are required",
		dn + "jpegPhoto:< file:///photo.jpg":            "line 2: values cannot be read from URLs",
		dn + "sn: a\n" + dn + "sn: b":                   "line 3: separate records",
		dn + "changetype: modrdn\nnewrdn: cn=b":         "changetype must be",
		dn + "changetype: modify\nadd: a\nb: c":         "line 4: expected a value",
		dn + "sn:: ?":                                   "base64",
		dn + "sn: {{.Name}}":                            "cannot execute",
		dn + "sn: {{range 9}}a{{end}}":                  "no loops",
		"  " + dn + "  sn: a":                           "without indentation",
		"dn: cn={{.Username}},dc=typo\nuserPassword: a": "use the same dn",
	} {
		r := &conclavev1.LDAPRole{CreationLdif: creation, DeletionLdif: dn + "changetype: delete"}
		if _, err := enginetest.New(Engine()).Call(engine.Write, "role/a", r); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", creation, err, want)
		}
	}
}

func TestDisplayNameStaysText(t *testing.T) {
	const text = "dn: cn={{.DisplayName}},dc=test\nsn: {{.DisplayName}}"
	a, err := sampleAccount(&conclavev1.LDAPRole{CreationLdif: text, DeletionLdif: text}, "ci", "a,ou=b\nc: d", 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(a.creation.records); got != "[{cn=a_ou_b_c__d,dc=test add [{0 {sn [a_ou_b_c__d]}}]}]" {
		t.Errorf("got %s", got)
	}
}

func FuzzLDIF(f *testing.F) {
	f.Add(sampleLDIF)
	f.Fuzz(func(t *testing.T, text string) {
		records, _ := parseLDIF(text)
		for _, r := range records {
			if r.dn == "" || (len(r.changes) == 0) != (r.kind == "delete") {
				t.Errorf("incomplete record %v", r)
			}
		}
	})
}
