package scan

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"hash/crc32"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// credentialFiles are a path, the class and the content of each kind of file. {{S}} stands for the
// secret, {{URL}} for its URL form, {{B64}} for its base64 form, and {{AUTH}} for that of
// user:secret.
var credentialFiles = [][3]string{
	{"srv/app/.env", "db-credential", "DB_HOST=db\nexport DB_PASSWORD='{{S}}' # rotated yearly\n"},
	{"srv/app/.env.production.bak", "api-key", "PAYMENT_API_KEY={{S}}\n"},
	{"etc/default/exporter", "password", "WEB_PASSWORD=\"{{S}}\"\n"},
	{"home/ops/.pgpass", "db-credential", "# host:port:db:user:password\ndb:5432:*:app:{{S}}\n"},
	{"home/ops/.netrc", "password", "machine ftp.internal\n  login ops\n  password {{S}}\n"},
	{"home/ops/.git-credentials", "password", "https://ops:{{URL}}@git.internal\n"},
	{"home/ops/.my.cnf", "db-credential", "[client]\nuser = root\npassword = {{S}}\n"},
	{"home/ops/.aws/credentials", "api-key", "[default]\naws_secret_access_key = {{S}}\n"},
	{"home/ops/.s3cfg", "api-key", "[default]\nsecret_key = {{S}}\n"},
	{"home/ops/.pypirc", "password", "[internal]\nusername: ops\npassword: {{S}}\n"},
	{"home/ops/.npmrc", "token", "//npm.internal/:_authToken={{S}}\n"},
	{"home/ci/.npmrc", "password", "_auth={{AUTH}}\n"},
	{"home/ops/.msmtprc", "password", "account default\nuser ops\npassword {{S}}\n"},
	{"home/ops/.docker/config.json", "password", `{"auths": {"registry.internal": {"auth": "{{AUTH}}"}}}`},
	{"home/ops/.kube/config", "token", "apiVersion: v1\nkind: Config\nusers:\n- name: ops\n  user:\n    token: {{S}}\n"},
	{"home/ops/.m2/settings.xml", "password", "<settings><servers><server>\n<id>nexus</id><password>{{S}}</password>\n</server></servers></settings>"},
	{"home/ops/.config/filezilla/sitemanager.xml", "password", `<FileZilla3><Server><Pass encoding="base64">{{B64}}</Pass></Server></FileZilla3>`},
	{"home/ops/.bash_history", "db-credential", "ls\n\x00\x00mysql -u root -p'{{S}}' orders\nmysql -p orders2024\nmkdir -pv a1b2\n"},
	{"home/ops/.zsh_history", "password", ": 1700000000:0;sshpass -p '{{S}}' ssh -p 2222 host\n"},
	{"home/ops/.psql_history", "db-credential", "ALTER USER app WITH PASSWORD '{{S}}';\n"},
	{"home/ops/.mysql_history", "db-credential", `CREATE\040USER\040app\040IDENTIFIED\040BY\040'{{S}}';`},
	{"Users/ops/PSReadLine/ConsoleHost_history.txt", "password", "$p = ConvertTo-SecureString '{{S}}' -AsPlainText -Force\r\n"},
	{"Users/ops/deploy.ps1", "db-credential", "$env:DB_PASSWORD = '{{S}}'\r\n"},
	{"Users/ops/map.cmd", "password", `net use Z: \\files\share /user:ops {{S}}`},
	{"Windows/Panther/unattend.xml", "password", "<unattend><AdministratorPassword><Value>{{S}}</Value><PlainText>true</PlainText></AdministratorPassword></unattend>"},
	{"inetpub/shop/web.config", "db-credential", `<configuration><connectionStrings><add name="a" connectionString="Data Source=db;User ID=app;Password={{S}};"/></connectionStrings></configuration>`},
	{"inetpub/mail/Web.config", "password", `<?xml version="1.0" encoding="windows-1252"?><configuration><appSettings><add key="SmtpPassword" value="{{S}}"/></appSettings></configuration>`},
	{"inetpub/api/appsettings.json", "oauth-client", "{\n  // Entra ID\n  \"AzureAd\": {\"ClientSecret\": \"{{S}}\",},\n}"},
	{"inetpub/api/appsettings.Production.json", "db-credential", `{"ConnectionStrings": {"Main": "User ID=app;Pwd={{S}};Server=db"}}`},
	{"etc/systemd/system/app.service", "db-credential", "[Service]\nEnvironment=\"MODE=a b\" \"PGPASSWORD={{S}}\"\n"},
	{"etc/systemd/system/sync.service.d/override.conf", "password", "[Service]\nExecStart=/usr/bin/sync-tool \\\n  --password {{S}}\n"},
	{"etc/cron.d/backup", "db-credential", "0 3 * * * root mysqldump --password={{S}} orders | gzip >/backup/a.gz\n"},
	{"etc/fstab", "password", "//files/share /mnt cifs username=ops,password={{S}},ro 0 0\n"},
	{"etc/redis/redis.conf", "db-credential", "# The password is required.\nrequirepass {{S}}\n"},
	{"etc/pgbouncer/userlist.txt", "db-credential", `"app" "{{S}}"`},
	{"etc/postfix/sasl_passwd", "password", "[smtp.internal]:587 ops:{{S}}\n"},
	{"etc/ppp/chap-secrets", "password", "ops * {{S}} *\n"},
	{"etc/ipsec.secrets", "password", `192.0.2.1 %any : PSK "{{S}}"`},
	{"etc/nslcd.conf", "password", "binddn cn=reader\nbindpw {{S}}\n"},
	{"etc/wireguard/wg0.conf", "encryption-key", "[Interface]\nPrivateKey = {{S}}\n"},
	{"etc/wpa_supplicant/wpa_supplicant.conf", "password", "network={\n\tssid=\"office\"\n\tpsk=\"{{S}}\"\n}\n"},
	{"etc/telegraf/telegraf.toml", "token", "[[outputs.influxdb_v2]]\n  token = \"{{S}}\"\n"},
	{"opt/tomcat/conf/tomcat-users.xml", "password", `<tomcat-users><user username="ops" password="{{S}}"/></tomcat-users>`},
	{"opt/app/application.properties", "db-credential", "spring.datasource.password={{S}}\n"},
	{"opt/app/jdbc.txt", "db-credential", "jdbc:postgresql://db/orders?user=app&password={{URL}}&ssl=true\n"},
	{"opt/app/main.go", "db-credential", `sql.Open("mysql", "app:{{S}}@tcp(db:3306)/orders")`},
	{"opt/app/README.md", "db-credential", "Connect to mongodb+srv://app:{{URL}}@db.internal/orders.\n"},
	{"opt/app/Dockerfile", "token", "FROM debian\nENV DEPLOY_TOKEN {{S}}\n"},
	{"opt/app/compose.yaml", "db-credential", "services:\n  db:\n    environment:\n      - POSTGRES_PASSWORD={{S}}\n"},
	{"opt/app/secrets/db_password", "db-credential", "{{S}}\n"},
	{"opt/rails/config/database.yml", "db-credential", "production:\n  <<: *default\n  pool: <%= ENV['POOL'] %>\n  password: \"{{S}}\"\n"},
	{"opt/rails/config/master.key", "encryption-key", "{{S}}"},
	{"opt/django/settings.py", "db-credential", "DATABASES = {'default': {'USER': 'app', 'PASSWORD': '{{S}}'}}\n"},
	{"var/www/wp-config.php", "db-credential", "<?php\ndefine( 'DB_PASSWORD', '{{S}}' );\n"},
	{"opt/k8s/secret.yaml", "password", "apiVersion: v1\nkind: Secret\ndata:\n  password: {{B64}}\n"},
	{"opt/k8s/pod.yaml", "password", "spec:\n  containers:\n  - env:\n    - name: SMTP_PASS\n      value: \"{{S}}\"\n"},
	{"opt/k8s/config.yaml", "password", "kind: ConfigMap\ndata:\n  app.ini: |\n    [mail]\n    password = {{S}}\n"},
	{"opt/infra/terraform.tfstate", "password", `{"resources": [{"instances": [{"attributes": {"bcrypt_hash": "$2a$10$a", "result": "{{S}}"}}]}]}`},
	{"opt/infra/terraform.tfstate.backup", "password", `{"outputs": {"login": {"value": "{{S}}", "type": "string", "sensitive": true}}}`},
	{"opt/infra/prod.tfvars", "db-credential", "db_password = \"{{S}}\"\n"},
}

func fill(content, secret string) string {
	return strings.NewReplacer("{{S}}", secret, "{{URL}}", url.QueryEscape(secret), "{{B64}}", b64(secret), "{{AUTH}}", b64("ops:"+secret)).Replace(content)
}

// keyFiles returns a path, a class, the content and the secret of each kind of key.
func keyFiles() [][4]string {
	key := ed25519.NewKeyFromSeed([]byte(random(1, ed25519.SeedSize)))
	der := must(x509.MarshalPKCS8PrivateKey(key))
	block := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	openSSH := string(pem.EncodeToMemory(must(ssh.MarshalPrivateKey(key, ""))))
	type content struct{ Type, Bag asn1.ObjectIdentifier }
	pkcs12 := string(must(asn1.Marshal(struct {
		Version int
		Content content
	}{3, content{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 1}, asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 12, 10, 1, 2}}})))
	putty := "PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: none\nPrivate-Lines: 1\n" + random(1, 48) + "\n"
	body := []byte(random(1, 24))
	token := "cvs_" + base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(body, crc32.ChecksumIEEE(body)))
	join := "cjt_" + base64.RawURLEncoding.EncodeToString([]byte(`{"n":"n1","s":"`+random(1, 26)+`"}`))
	share := "conclave-g1-s2" + strings.Repeat("-"+strings.ToLower(random(1, 6)), 11)
	return [][4]string{
		{"etc/ssl/private/site.key", "tls-cert", block, block},
		{"etc/ssl/private/site.der", "tls-cert", string(der), string(der)},
		{"etc/ssl/private/site.bundle", "tls-cert", pkcs12, pkcs12},
		{"opt/app/service-account.json", "tls-cert", `{"private_key": ` + string(must(json.Marshal(block))) + `}`, block},
		{"home/ci/.kube/config", "tls-cert", "apiVersion: v1\nusers:\n- user:\n    client-key-data: " + b64(block), block},
		{"home/ops/.ssh/id_ed25519", "ssh-key", openSSH, openSSH},
		{"Users/ops/key.ppk", "ssh-key", putty, putty},
		{"home/ops/notes.txt", "token", token + " and a mistyped " + strings.Replace(token, "_", "_A", 1)[:len(token)], token},
		{"home/ops/join.txt", "token", join, join},
		{"home/ops/batch.txt", "token", "cvb_" + random(2, 120), "cvb_" + random(2, 120)},
		{"home/ops/pairing.txt", "token", "cvp_" + random(3, 120), "cvp_" + random(3, 120)},
		{"home/ops/share.txt", "encryption-key", share, share},
	}
}

func TestGeneratedServer(t *testing.T) {
	t.Parallel()
	all := keyFiles()
	for i, kind := range credentialFiles {
		secret := random(i, 32)
		if kind[1] == "password" || kind[1] == "db-credential" { // too short and too odd for any generic rule
			secret = random(i, 4) + "+*" + random(-i, 3)
		}
		all = append(all, [4]string{kind[0], kind[1], fill(kind[2], secret), secret})
	}
	files := map[string]string{}
	for _, kind := range all {
		files[kind[0]] = kind[2]
	}
	dir := writeFiles(t, t.TempDir(), files)
	r := must(defaults().Host(t.Context(), dir))
	found := map[string][]string{}
	for _, f := range r.Findings {
		found[f.Path] = append(found[f.Path], f.Class+" "+string(f.Value.Expose()))
	}
	output := bytes.NewBuffer(must(json.Marshal(r)))
	fmt.Fprintf(output, "%v %+v %#v %v", r, r, r, r.WriteSARIF(output, "1"))
	for _, kind := range all {
		if got := found[filepath.Join(dir, kind[0])]; len(got) != 1 || got[0] != kind[1]+" "+kind[3] {
			t.Errorf("%s: found %q, want %s %q", kind[0], got, kind[1], kind[3])
		}
		if hash := sha256.Sum256([]byte(kind[3])); strings.Contains(output.String(), kind[3]) || strings.Contains(output.String(), hex.EncodeToString(hash[:8])) {
			t.Errorf("%s: the output has the value or its hash", kind[0])
		}
	}
	if !r.Complete() || strings.Contains(output.String(), `"fingerprint"`) || strings.Contains(output.String(), "partialFingerprints") {
		t.Errorf("the report has gaps or fingerprints: %v", r.Gaps)
	}
}

// placeholders returns what people write in place of a secret.
func placeholders() []string {
	all := strings.Fields(`changeme CHANGEME change_me change-me ChangeMe! changeit password PASSWORD Password123 passwd pass secret SECRET
		mypassword mysecretpassword my-secret-pw supersecret top_secret s example example123 EXAMPLEKEY placeholder REDACTED dummy sample
		xxx xxxxxxxx XXXXXXXXXXXXXXXX xxxx-xxxx-xxxx ******** ... 00000000 aaaaaaaaaaaa 12345678 abcdef TODO TBD FIXME none null true false
		undefined required string test test123 foobar replace_me REPLACE_THIS set-me fill-me-in not-a-real-password $2b$12$abc {SSHA}abc ENC(abc)`)
	for _, name := range []string{"password", "db_password", "api_key", "token", "secret", "client_secret"} {
		for _, form := range strings.Fields(`$NAME ${NAME} ${NAME:-} ${env:NAME} $(NAME) $env:NAME %NAME% %(name)s %{name} #{name} {name} {{name}} {{.Values.name}}
			${{secrets.NAME}} <name> <your-name> [NAME] __NAME__ @name@ your_name YOUR_NAME_HERE name_goes_here insert-name-here /run/secrets/name
			./name.txt vault:secret/name op://vault/item/name`) {
			all = append(all, strings.NewReplacer("NAME", strings.ToUpper(name), "name", name).Replace(form))
		}
	}
	return all
}

func TestPlaceholdersRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	all := placeholders()
	if len(all) < 200 {
		t.Fatalf("only %d placeholders", len(all))
	}
	for i, placeholder := range all {
		for k, kind := range credentialFiles {
			if (i+k)%6 != 0 && testsize.Short() {
				continue
			}
			for _, f := range must(defaults().Reader(t.Context(), "/"+kind[0], strings.NewReader(fill(kind[2], placeholder)))).Findings {
				// The rules of gitleaks report the base64 form of a placeholder, and Conclave hides
				// none of their findings.
				if value := string(f.Value.Expose()); strings.Contains(value, b64(placeholder)) || value == b64("ops:"+placeholder) {
					continue
				}
				t.Errorf("%s in %s: %s reports %q", placeholder, kind[0], f.Rule, f.Value.Expose())
			}
		}
	}
}

// The store is searched for the exact value, so no part of it may be lost or added.
func TestValuesWithSeparators(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"a.txt", "Server=db;Password={{S}},a&b;Encrypt=true", "{{S}},a&b"},
		{"a.txt", "Server=db;PWD={{{S}};a};", "{{S}};a"},
		{"a.txt", "host=db password='{{S}} a' user=app", "{{S}} a"},
		{"a.txt", "cache:6380,password={{S}}=,ssl=True", "{{S}}="},
		{"a.txt", "amqp://app:{{S}}%40a@b@queue/", "{{S}}@a@b"},
		{"web.config", `<configuration><add connectionString="Server=db;Password={{S}}&amp;a;"/>`, "{{S}}&a"},
		{"context.xml", `<Resource url="jdbc:mysql://db/a?user=app&amp;password={{S}}&amp;ssl=true"/>`, "{{S}}"},
		{".pgpass", `db:*:*:app:{{S}}\:a\\`, `{{S}}:a\`},
		{".env", "PASSWORD={{S}}#a$b # comment", "{{S}}#a$b"},
		{".env", `PASSWORD="{{S}}\" a"`, `{{S}}" a`},
		{"a.json", `{"password": "{{S}}\u0026\"a"}`, `{{S}}&"a`},
	} {
		secret := random(1, 7)
		r := must(defaults().Reader(t.Context(), c[0], strings.NewReader(fill(c[1], secret))))
		if len(r.Findings) != 1 || string(r.Findings[0].Value.Expose()) != fill(c[2], secret) {
			t.Errorf("%s: found %d", c[1], len(r.Findings))
			for _, f := range r.Findings {
				t.Logf("%s %q", f.Rule, f.Value.Expose())
			}
		}
	}
}

func TestSettingsThatAreNoSecrets(t *testing.T) {
	t.Parallel()
	expect(t, scanFiles(t, defaults(), map[string]string{
		"nsswitch.conf": "passwd: files systemd\n",
		"pam.d/common":  "password [success=1] pam_unix.so\npassword requisite pam_deny.so\n",
		"sshd_config":   "PasswordAuthentication no\n# Password: ask the administrator\n",
		"nginx.conf":    "proxy_pass backend1;\nfastcgi_pass unix:/run/php.sock;\n",
		"de.json":       `{"password": "Kennwort", "newPassword": "Neues Kennwort", "nextPageToken": "a b"}`,
		"values.yaml":   "existingSecret: db-2024\ntlsSecret: ingress-tls-2024\npassword: !Ref DbPassword\n",
		"main.tfvars":   "password = var.admin\n",
		"settings.py":   "PASSWORD = os.environ['DB_PASSWORD']\n",
		"run.sh":        "PWD=/srv/app\nPASSWORD=$(cat file)\nPASSWORD=\"a$suffix\"\ndocker login --password-stdin registry1\n",
		"db.go":         `fmt.Sprintf("host=%s password=%s", h, p); "postgres://%s:%s@%s"; "http://localhost:8080/@user"`,
	}))
}
