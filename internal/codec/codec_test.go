package codec

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// An account is its members that are set.
var samples = []struct{ path, text, value, account string }{
	{".env", "DB_CONNECTION=mysql\nDB_HOST=db\nDB_USERNAME=u\nexport DB_PASSWORD='a$b#c' # note", "a$b#c", "mysql db u"},
	{".env.local", "E= # empty\nURL=postgres://u:a%40b@[::1]:5433/d?sslmode=require&x=y", "a@b", "postgresql ::1 5433 d u require"},
	{".env", "URL=postgres://u:abc@${HOST}/d", "abc", ""},
	{".env", "PGHOST=$H\nPGUSER=u\nPGPASSWORD=abc", "abc", ""},
	{".env", "PGUSER=u\nPGUSER=v\nPGPASSWORD=abc", "abc", ""},
	{".env", `DSN="u:a@b/c@unix(/run/m.sock)/d?tls=true"`, "a@b/c", "mysql /run/m.sock d u true"},
	{".env", "URL='mysql://u:a%40b@tcp(db:3307)/d?tls=own&strict=true'", "a@b", "mysql db 3307 d u own"},
	{".env", "DSN='u@s:abc@(db)/d'", "abc", "mysql db 3306 d u@s"},
	{".env", "DSN=u:abc@/d", "abc", "mysql 127.0.0.1 3306 d u"},
	{".env", "DSN='u:abc@cloudsql(p:r:i)/d'", "abc", ""},
	{"backup", "#!/bin/sh\n# it's\nPGUSER=u PGPASSWORD='a'\\''b' pg_dump \"$1\"", "a'b", "postgresql u"},
	{"database.yml", "d: &d\n  adapter: postgresql\n  host: é\np:\n  <<: *d\n  username: u\n  password: &p 'a''b'", "a'b", "postgresql é u"},
	{"a.yml", "a: b\n  c\n---\né: {é: [x], password: a#b}", "a#b", ""},
	{"a.yml", "password: 123456", "123456", ""},
	{"a.yml", "key: |\n  one\n  two\n\nb: >-\n  c\n  d", "one\ntwo\n", ""},
	{"compose.yaml", "environment:\n  PASSWORD: a$$b", "a$b", ""},
	{"stack.yml", "services:\n a:\n  image: a\n  environment:\n  - PGUSER=u\n  - PGPASSWORD=a$$b", "a$b", "postgresql u"},
	{"compose.yaml", "environment:\n- \"URL=mysql://u:a$$b@db/d\"", "a$b", "mysql db d u"},
	{"a.json", `{"c": "Server=db;User Id=u;Password=a<b\\c;"}`, `a<b\c`, ""},
	{"a.json", `{"c": "Host=db;Database=d;Username=u;Password=\"a;\"\"b\""}`, `a;"b`, "postgresql db d u"},
	{"a.json", `["Driver={MySQL};UID=u;PWD={a;}}b}"]`, "a;}b", "mysql u"},
	{"a.json", `{"url": "mysql:\/\/u:a%2fb@db\/d"}`, "a/b", "mysql db d u"},
	{"a.json.bak", `{"port": 5432, "user": "u", "password": "\u00e9"}`, "é", "postgresql 5432 u"},
	{"a.toml", "[db]\ndsn = \"host=/run user=u password='a b'\"", "a b", "postgresql /run u"},
	{"a.toml", "[[a]]\nmysql = {user = 'u', password = 'a\\b'}", `a\b`, "mysql u"},
	{"a.conf", "; c\n[database]\ntype = postgres\nhost = db:1\nuser = u\npassword = a%b", "a%b", "postgresql db 1 u"},
	{"a.properties", "a=b\\\n c\ns.url=jdbc:mariadb://db/d\ns.username=u\ns.password : a\\:b\\\\", `a:b\`, "mysql db d u"},
	{"web.config", `<configuration><add c="Server=db;Password=a&lt;b"/></configuration>`, "a<b", ""},
	{"a.xml", "<mysql>\n<p name='user' value='u'/>\n<password>a&amp;b</password></mysql>", "a&b", "mysql u"},
	{"wp-config.php", "<?php // it's\ndefine('DB_USER', 'u');\ndefine( 'DB_PASSWORD', 'a\\'b' );\ndefine('DB_HOST', 'localhost:/s');", "a'b", "mysql localhost /s u"},
	{"a.php", `<?php $d['x'] = array('driver'=>'pgsql', 'port'=>1, 'user'=>'u', 'password'=>"a\$b"); ?>`, "a$b", "postgresql 1 u"},
	{".pgpass", "# c\ndb:5432:*:u:a\\:b", "a:b", "postgresql db 5432 u"},
	{".my.cnf", "[client]\nuser=u\n[mysqldump]\nquick\npassword = \"a#b\" # c", "a#b", "mysql u"},
	{".netrc", "macdef m\nls\n\nmachine h login u\n password \"a b\"", "a b", ""},
	{"sasl_passwd", "# c\n[h]:587 u@h:a:b/+", "a:b/+", ""},
	{"/etc/wordpress/config-a.php", "<?php define('DB_USER', 'u'); define('DB_PASSWORD', 'abc');", "abc", "mysql u"},
	{".env", "# W\xf6rter\nset -a\nPGUSER=u\nPGPASSWORD=abc", "abc", "postgresql u"},
	{".env", "PGUSER=j\xf6rg\nPGPASSWORD=abc", "abc", ""},
	{"a.xml", "<?xml version='1.0' encoding='ISO-8859-1'?><!-- \xf6 --><a url='jdbc:mysql://h/d?useSSL=true' user='u' password='abc'/>", "abc", "mysql h d u preferred"},
	{".env", "U='jdbc:mysql://u:abc@h?useSSL=true&verifyServerCertificate=true'", "abc", "mysql h u verify_ca"},
	{".env", "U='jdbc:mysql://u:abc@h?sslMode=REQUIRED&useSSL=false'", "abc", "mysql h u required"},
	{".env", "U=jdbc:mariadb://u:abc@h?useSSL=true", "abc", "mysql h u verify_identity"},
	{".git-credentials", "https://u:a%3Ab@h", "a:b", ""},
}

func TestSamples(t *testing.T) {
	for _, s := range samples {
		for _, text := range []string{s.text, s.text + "\n", bom + strings.ReplaceAll(s.text+"\n", "\n", "\r\n")} {
			file, err := Decode(s.path, []byte(text))
			i := slices.IndexFunc(file.Fields, func(f Field) bool { return f.Value == s.value })
			if i < 0 {
				t.Errorf("%q: %v, %+v", text, err, file.Fields)
				continue
			}
			f, account := file.Fields[i], ""
			if err := Verify(s.path, []byte(text), []Field{f}); err != nil {
				t.Errorf("%q: %v, %+v", text, err, f)
			}
			if f.Account != nil {
				account = strings.Join(strings.Fields(strings.Trim(fmt.Sprint(*f.Account), "{}")), " ")
			}
			if account != s.account {
				t.Errorf("%q: account %q, want %q", text, account, s.account)
			}
			if got, _ := file.At(f.Line, text[f.Start:f.End-1]); got != f {
				t.Errorf("%q: a cut value selects %+v", text, got)
			}
		}
	}
}

func TestNotExact(t *testing.T) {
	for path, texts := range map[string][]string{
		".env":         {"A=a$b", "A=a#b", `A="a`, "A='a'b", "A=a\rB=b", "A=\xe9", "A=mysql://u:a@b@c", "A=mysql://h?password=a+b"},
		"a.sh":         {"A=$(b)", "A=~/b", "A=b\r\n", "cat <<E\nA=b\nE", "echo A=b", "A=(b)"},
		"a.yml":        {"a: ${B}", "a: no", "a: 0123", "a: !vault b", "a: <%= b %>", "a: [b"},
		"compose.yml":  {"a: b$c"},
		"a.json":       {`["\ud800"]`, `["a",]`},
		"a.ini":        {"a=b;c", "a=b%%c", "a=b\n  c"},
		"a.properties": {"a=é", "a=${b}", `a=\u12`},
		"a.xml":        {"<a> b </a>", "<a>b<!-- -->c</a>", "<a>&b;</a>", "<a b='c\nd'/>"},
		"a.php":        {`<?php $a = 'b' . 'c';`, `<?php $a = "b$c";`, `<?php $a = env('B', 'c');`, `<?php $a .= 'b';`},
		".pgpass":      {"a:b:c:d:e:f"},
		".netrc":       {`machine a password b\c`},
		"a.go":         {`a="b"`},
	} {
		for _, text := range texts {
			f, _ := Decode(path, []byte(text))
			last := f.Fields[max(0, len(f.Fields)-1):]
			if len(last) > 0 && (last[0].Exact || !errors.Is(Verify(path, []byte(text), last), ErrNotExact)) {
				t.Errorf("%s, %q: %+v", path, text, last)
			}
		}
	}
}

func TestVerifyRejectsCutAndOverlappingFields(t *testing.T) {
	data := []byte("A=mysql://u:abc@h")
	f, _ := Decode(".env", data)
	cut := f.Fields[1]
	cut.End, cut.Value = cut.End-1, "ab"
	for _, fields := range [][]Field{{cut}, f.Fields} {
		if Verify(".env", data, fields) == nil {
			t.Errorf("accepted %+v", fields)
		}
	}
}

func TestAtDoesNotGuess(t *testing.T) {
	f, _ := Decode("a.json", []byte(`["abc1", "abc2"]`))
	if got, ok := f.At(1, "abc"); ok {
		t.Errorf("got %+v", got)
	}
}

func TestMemoryIsLinear(t *testing.T) {
	for path, parts := range map[string][4]string{
		"a.json": {`{"`, `":[`, `"a",`, `1]}`},
		"a.yml":  {"? ", "\n: [", "a,", "]"},
		"a.ini":  {"[", "]\n", "password=a\n", ""},
		"a.xml":  {"<a name='", "'>", "<b>c</b>", "</a>"},
		"a.php":  {"<?php $", "=", "['a'=>'b','c'=>", ""},
		".env":   {"URL=mysql://", "\n", "PASSWORD=a\n", ""},
	} {
		data := []byte(parts[0] + strings.Repeat("k", 100_000) + parts[1] + strings.Repeat(parts[2], 2000) + parts[3])
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Decode(path, data)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; err != nil || used > 150<<20 {
			t.Errorf("%s: %v, %d bytes", path, err, used)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for i, s := range samples {
		f.Add(uint8(i), []byte(s.text))
	}
	f.Fuzz(func(t *testing.T, sample uint8, data []byte) {
		path := samples[int(sample)%len(samples)].path
		BlockAccounts(string(data))
		file, _ := Decode(path, data)
		start := 0
		for i, field := range file.Fields {
			if field.Start < start || field.End < field.Start || field.End > len(data) {
				t.Fatalf("span of %+v", field)
			}
			start = field.Start
			if _, ok := file.At(field.Line, field.Value); !ok && field.Value != "" {
				t.Fatalf("At misses %+v", field)
			}
			if i == len(file.Fields)-1 {
				_ = Verify(path, data, []Field{field})
			}
		}
	})
}
