package credfile

import "testing"

// fuzz checks that a parser reports only values, at places that are in the text.
func fuzz(f *testing.F, path string, parse func(*document), seeds ...string) {
	for _, seed := range seeds {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		d := &document{text: text, path: path, rule: "terraform-state"}
		parse(d)
		for _, c := range d.found {
			if c.Value == "" || c.Class == "" || c.Start < 0 || c.Start > c.End || c.End > len(text) {
				t.Fatalf("%+v", c)
			}
		}
	})
}

func FuzzEnv(f *testing.F) { fuzz(f, "/.env", parseEnv, "export A_PASSWORD=\"a\\\"b c\" # d\n#PASS='") }

func FuzzConfig(f *testing.F) {
	fuzz(f, "/a.properties", parseConfig, "[db]\npassword : a\\:b7\n//r/:_auth=YTpiYzEyMw==\nrequirepass a1b2", "h a=b,pass=c1d2 pass='e3f4'\nstats auth a:b1c2\nuwsgi_param PASS ${A:-b1c2};")
}

func FuzzSource(f *testing.F) {
	fuzz(f, "/config.php", parseSource, "define('PASSWORD', \"a1b2\"); $c['pass'] = 'é")
}

func FuzzPgpass(f *testing.F) { fuzz(f, "/.pgpass", parsePgpass, `a\::*:*:b:c\:d1\`) }

func FuzzNetrc(f *testing.F) { fuzz(f, "/.netrc", parseNetrc, "machine a password\n\"b c1\"") }

func FuzzTable(f *testing.F) {
	fuzz(f, "/sasl_passwd", parseTable, "[a]:25 b:c1d2\n\"a\" \"b:\\\"c1d\"")
}

func FuzzSecretFile(f *testing.F) { fuzz(f, "/db_password", parseSecretFile, " a1b2\n", "") }

func FuzzScript(f *testing.F) {
	fuzz(f, "/a.sh", parseScript, "A_PASS=a1b2 mysql -p'c3 d' \\\n -e \"ALTER USER a IDENTIFIED BY 'e4f5'\"; net user a b1c2", `x,password=a\040b`, `echo a:b1c2 | chpasswd; ssh a "N=$(mysql -pc3d4)"`)
}

func FuzzUnit(f *testing.F) {
	fuzz(f, "/a.service", parseUnit, "Environment=\"PASS=a1b2\" \\\nB=c\nSetCredential=a:b1c2")
}

func FuzzJSON(f *testing.F) {
	fuzz(f, "/a.json", parseJSON, `{"auths":{"a":{auth:'YTpiYzEyMw=='}}, /* c */ "secret_string":"{\"pass\":\"a1b2\"}"}]"\`)
}

func FuzzYAML(f *testing.F) {
	fuzz(f, "/a.yaml", parseYAML, "kind: Secret\ndata: {password: YTFiMg==}\n---\nrun: |\n  A_PASS=a1b2\n  b\nc: &x [*x, PASS=c3d4]\n", "é: {{ a }\npass: a1b2")
}

func FuzzXML(f *testing.F) {
	fuzz(f, "/a.xml", parseXML, `<a><add key="pass" value="a&amp;b1"/><pass><![CDATA[c3d4]]></pass></b><<c pass=e5f6>`)
}

func FuzzFormats(f *testing.F) {
	f.Add("a.tar!b/.env.1.bak~", []byte("PASS=a1b2"))
	f.Add("a.keytab", []byte("\x30\x07\x02\x01\x00\x30\x00\x04\x00"))
	f.Fuzz(func(_ *testing.T, path string, file []byte) {
		Parse(path, file)
		ParseKeyFile(path, file)
		PrivateKey(path, string(file))
		decodeBase64(string(file))
	})
}

func FuzzLiterals(f *testing.F) {
	fuzz(f, "/a.py", parseLiterals, `a, pw = f("pw", r'a1b2c3\') or """mysql -pa1b2c3"""; }) don'`)
}

func FuzzNotebook(f *testing.F) { fuzz(f, "/a.ipynb", parseNotebook, `["pw = \"a1b2c3\"", "`) }

func FuzzAnnounced(f *testing.F) {
	fuzz(f, "/a.conf", parseAnnounced, `zip -P a1b2c3 "" pw is 'a1b2c3 login=a:b A_AUTH a/b Basic YTpi`)
}

func FuzzColumns(f *testing.F) { fuzz(f, "/a.csv", parseColumns, "a;pw\nb;\"a1b2c3\nc") }

func FuzzKeyTable(f *testing.F) { fuzz(f, "/ntp.keys", parseKeyTable, "1 MD5 HEX:a1b2c3") }

func FuzzNearby(f *testing.F) { fuzz(f, "/a.conf", parseNearby, "login -pAb1!cdefg a/Ab1!cdefg@b") }
