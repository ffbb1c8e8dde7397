package class_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// A root that came first gave its own expiry, and what package x509 does not know was refused.
func TestSamplesOfTools(t *testing.T) {
	t.Parallel()
	testsize.Heavy(t)
	version, _ := exec.Command("openssl", "version").Output()
	if !bytes.HasPrefix(version, []byte("OpenSSL 3")) {
		t.Skip("needs OpenSSL 3 (Debian package openssl)")
	}
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip("needs ssh-keygen (Debian package openssh-client)")
	}
	script, _ := filepath.Abs("testdata/samples.sh")
	c := exec.Command("bash", script)
	c.Dir = t.TempDir()
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	read := func(names string) (all string) {
		for name := range strings.FieldsSeq(names) {
			b, err := os.ReadFile(filepath.Join(c.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			all += string(b)
		}
		return all
	}
	// samples joins files, by whose expiry they have; "never" and "refused" are the other outcomes.
	samples := func(table map[string][]string) (all []sample) {
		for want, values := range table {
			s := sample{bad: want == "refused"}
			if !s.bad && want != "never" {
				end, err := time.Parse("notAfter=Jan _2 15:04:05 2006 MST\n", read(want+".end"))
				if s.expires = end.Unix(); err != nil {
					t.Fatal(err)
				}
			}
			for _, s.name = range values {
				s.value = text(read(s.name))
				all = append(all, s)
			}
		}
		return all
	}
	certificates := map[string][]string{
		"leaf": {
			"leaf.crt middle.crt root.crt", "leaf.crt root.crt middle.crt", "middle.crt leaf.crt root.crt", "middle.crt root.crt leaf.crt",
			"root.crt leaf.crt middle.crt", "root.crt middle.crt leaf.crt", "root.crt leaf.crt", "leaf.key leaf.crt middle.crt", "leaf.crt leaf.old",
			"leaf.trusted", "leaf.trusted leaf.key", "leaf.x509", "leaf.text", "leaf.crlf leaf.key",
			"leaf.crt middle.crt stray.crt", "root.trusted leaf.crt leaf.key", "leaf.trusted middle.crt leaf.key",
		},
		"rsa": {"rsa.crt rsa.key", "rsa.crt rsa.old"}, "ed25519": {"ed25519.crt ed25519.key"}, "far": {"far.crt far.key"}, "brainpool": {"brainpool.crt brainpool.old"},
		"refused": {"leaf.csr", "leaf.key", "leaf.crt leaf.locked", "root.crt leaf.crt leaf.key", "leaf.crt brainpool.key", "brainpool.crt leaf.key"},
	}
	for _, name := range []string{"brainpool", "koblitz", "pss", "ed448", "negative"} {
		certificates[name] = append(certificates[name], name+".crt", name+".crt "+name+".key")
		certificates["refused"] = append(certificates["refused"], name+".crt "+name+"-other.key")
		if class.Warning(conclavev1.Class_CLASS_TLS_CERT, text(read(name+".crt"))) == "" {
			t.Errorf("%s has no warning", name)
		}
	}
	if warning := class.Warning(conclavev1.Class_CLASS_TLS_CERT, text(read("leaf.trusted rsa.crt"))); warning != "" {
		t.Error(warning)
	}
	check(t, conclavev1.Class_CLASS_TLS_CERT, samples(certificates))
	check(t, conclavev1.Class_CLASS_SSH_KEY, samples(map[string][]string{
		"never":   {"id_ed25519", "id_ecdsa", "id_rsa", "id_pem", "id_pkcs8", "id_locked", "id_ed25519.pub", "id_ecdsa.pub", "id_rsa.pub", "id_rsa-cert.pub"},
		"ssh":     {"id_ed25519-cert.pub"},
		"refused": {"id_rsa.pub id_ecdsa.pub", "leaf.crt"},
	}))
}

func TestSamplesOfDrivers(t *testing.T) {
	t.Parallel()
	all := []sample{{name: "user", value: fields("host", "db", "user", "app", "password", "pw")}}
	for bad, texts := range map[bool][]string{
		false: {
			"postgresql://db/orders?user=app&password=pw", "postgresql://app@db?password=pw", "postgresql:///orders?host=db&user=app&password=pw",
			"postgresql://app:pw@/orders?host=/cloudsql/project:region:db", "postgresql://app:pw@%2Frun%2Fpostgresql/orders",
			"mysql+pymysql://app:pw@/orders?unix_socket=/run/mysqld.sock", "oracle+cx_oracle://app:pw@db:1521/?service_name=orders",
			"mssql+pyodbc://app:pw@db/orders?driver=ODBC+Driver+18+for+SQL+Server", "mssql+pyodbc:///?odbc_connect=SERVER%3Ddb%3BUID%3Dapp%3BPWD%3Dpw",
			"app:pw@/orders", "app:pw@unix(/run/mysqld.sock)/orders", "jdbc:mysql://app:pw@db:3306/orders",
			"jdbc:postgresql:///orders?cloudSqlInstance=p:r:db&user=app&password=pw", "jdbc:oracle:thin:app/pw@//db:1521/orders", "jdbc:oracle:thin:app/pw@db:1521:orcl",
			"app/pw@db:1521/orders", `app/"p@w"@orders`, "app/pw@(DESCRIPTION=(ADDRESS=(HOST=db)(PORT=1521)))", "User Id=app;Password=pw;Data Source=db/orders",
			"cache:6380,password=pw,ssl=True,abortConnect=False", "a:6379,b:6379,ssl=true,password=pw", "mongodb+srv://app:pw@db/?retryWrites=true",
		},
		true: {
			"postgresql://db/orders?user=app", "postgresql://db/orders?password=&user=app", "postgresql:///orders?password=pw", "app@/orders", "app:@/orders",
			"jdbc:oracle:thin:@//db:1521/orders", "app/@db", "cache:6380,ssl=True", "sqlite:///orders.db", "postgres//app:pw@db/orders", "jdbc:mysql://app@/orders",
		},
	} {
		for _, s := range texts {
			all = append(all, sample{name: s, value: text(s), bad: bad})
		}
	}
	check(t, conclavev1.Class_CLASS_DB_CREDENTIAL, all)
}
