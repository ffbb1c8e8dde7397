package scan

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestFindingsNameTheirAccounts(t *testing.T) {
	password := random("accounts", 20)
	for _, c := range [][3]string{
		{".env.bak", "A=postgres://shop:{{S}}@one/a\nB=postgres://shop:{{S}}@two:6432/a", "postgresql one shop; postgresql two 6432 shop"},
		{"a.log", "failed: redis://:{{S}}@cache:6379/0 again", "redis cache 6379"},
		{"a.log", "mysql://shop:{{S}}%40a@one/a", "mysql one shop"},
		{"a.log", "https://" + random("user", 32) + ":{{S}}@git.internal/a", "https git.internal ?"},
		{".env", "DB_HOST=two\nDB_USER=shop\nDB_PASSWORD={{S}}\nMAIL_HOST=mail", "two shop"},
		{".env", "DB_HOST=two\nDB_USER=a{{S}}\nDB_PASSWORD={{S}}", "two ?"},
		{".env", "DB_HOST=${HOST}\nDB_PASSWORD={{S}}", "?"},
		{".env", "DB_PASSWORD={{S}}", ""},
		{".env_old", "DB_HOST=two\nDB_PASSWORD={{S}}", "two"},
		{".pgpass", "two:5432:*:shop:{{S}}", "postgresql two 5432 shop"},
		{"pgpass-copy", "two:5432:*:shop:{{S}}", "postgresql two 5432 shop"},
		{".netrc", "machine two login shop password {{S}}", "two shop"},
		{"a.sh", "mysqldump -h two -ushop -p{{S}} orders", "two shop"},
		{"a.sh", "PGPASSWORD={{S}} psql --host=two --username=shop", "two shop"},
		{"a.sh", "PGPASSWORD={{S}} psql -h two -p 6432 -U shop", "two 6432 shop"},
		{"a.sh", "PGPASSWORD={{S}} psql postgres://shop@two:6432/a", "postgresql two 6432 shop"},
		{"a.sh", "export PGPASSWORD={{S}}\npsql -h two -p 6432 -U shop", "two 6432 shop"},
		{"a.sh", "PGPORT=6432 PGPASSWORD={{S}} psql -h two -U shop", "two 6432 shop"},
		{".env", "DB_PASSWORD={{S}}\nB=postgres://shop:${DB_PASSWORD}@two/a", "postgresql two shop"},
		{".env", "A=postgres://shop:{{S}}@one/a,postgres://shop:{{S}}@two/a", "postgresql one shop; ?; postgresql one shop; ?"},
		{".env", "A=postgres://shop:{{S}}@one:5432/a?port=6432", "postgresql one 6432 shop"},
		{"a.txt", "db.url=jdbc:postgresql://two/a\ndb.username=shop\ndb.password={{S}}", "shop; postgresql two"},
		{"a.yaml", "kind: Secret\ndata:\n  url: " + base64.StdEncoding.EncodeToString([]byte("postgres://shop:"+password+"@two/a")), "?"},
		{"a.sh", "PGPASSWORD={{S}} psql 'host=two port=6432 user=shop'", "two 6432 shop"},
		{"a.sh", "PGPASSWORD={{S}} psql -h two -p6432 -U shop", "two 6432 shop"},
		{"a.sh", "PGPASSWORD={{S}} ./backup\npsql -h one", "?"},
		{"a.sh", "PGPASSWORD={{S}} psql -U shop", "shop; ?"},
		{"a.sh", "export PGPASSWORD={{S}}\npsql -h one\n" + strings.Repeat("date\n", 70) + "psql -h two", "one; ?"},
		{"a.py", `connect(host="two", user="shop", password="{{S}}")`, "two shop"},
		{"a.go", `sql.Open("mysql", "shop:{{S}}@tcp(two:3307)/a")`, "mysql two 3307 shop"},
	} {
		var got []string
		r := scanFiles(t, defaults(), map[string]string{c[0]: strings.ReplaceAll(c[1], "{{S}}", password) + "\n"})
		for _, f := range r.Findings {
			for _, a := range f.Accounts {
				got = append(got, strings.Join(strings.Fields(strings.Trim(fmt.Sprint(a), "{}")), " "))
			}
		}
		if len(r.Findings) == 0 || strings.Join(got, "; ") != c[2] {
			t.Errorf("%q: %d findings with %q", c, len(r.Findings), got)
		}
	}
}

func TestEveryWordPressKeyIsFound(t *testing.T) {
	const alphabet = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789!@#$%^&*()-_ []{}<>~`+=,.;:/?|"
	source, files, missing := rand.New(rand.NewPCG(1, 2)), map[string]string{}, map[string]bool{}
	for i := range 250 {
		text := "<?php\n// define('AUTH_KEY', 'put your unique phrase here');\n"
		for name := range strings.FieldsSeq("AUTH_KEY SECURE_AUTH_KEY LOGGED_IN_KEY NONCE_KEY AUTH_SALT SECURE_AUTH_SALT LOGGED_IN_SALT NONCE_SALT") {
			key := make([]byte, 64)
			for k := range key {
				key[k] = alphabet[source.IntN(len(alphabet))]
			}
			text, missing[string(key)] = text+fmt.Sprintf("define( '%s', '%s' );\n", name, key), true
		}
		files[fmt.Sprint(i, []string{"/wp-config.php", "/wp-salt.php"}[i%2])] = text
	}
	r := scanFiles(t, defaults(), files)
	for _, f := range r.Findings {
		delete(missing, string(f.Value.Expose()))
	}
	if len(missing) > 0 || len(r.Findings) != 2000 {
		t.Errorf("%d findings; %d are missing: %v", len(r.Findings), len(missing), missing)
	}
}
