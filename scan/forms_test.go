package scan

import (
	"strings"
	"testing"
)

// Each case is a path and a content. The password is too short and too odd for a generic rule.
func TestFormsOfServerFiles(t *testing.T) {
	t.Parallel()
	for i, c := range [][2]string{
		{"home/lang/.pgpass", "db:5432:*:app:{{S}}"},
		{"srv/lang/app/.env", "DB_PASSWORD={{S}}"},
		{"env.production", "DB_PASSWORD={{S}}"},
		{"env.list", "DB_PASSWORD={{S}}"},
		{"smb.cred", "username=ops\npassword={{S}}"},
		{"app.conf.prod", "password={{S}}"},
		{"app.conf.bak2", "password={{S}}"},
		{"app.yml_old", "password: {{S}}"},
		{"Dockerfile.prod", "ENV DB_PASSWORD={{S}}"},
		{".env", "DB_PASSWORD_PRIMARY={{S}}"},
		{".env", "ADMINPASS={{S}}"},
		{".env", "DB_PASSWORD=${DB_PASSWORD:-{{S}}}"},
		{"application.properties", "spring.datasource.password=${DB_PW:{{S}}}"},
		{"compose.yml", "environment:\n  POSTGRES_PASSWORD: ${PW:-{{S}}}"},
		{"compose.yml", `command: ["redis-server", "--requirepass", "{{S}}"]`},
		{"ansible/hosts", "[web]\nweb1 ansible_user=ops ansible_password={{S}} a=b"},
		{"supervisord.conf", `environment=A="b",DB_PASSWORD="{{S}}",C="d"`},
		{"supervisord.conf", "command=/bin/app --password={{S}}"},
		{"uwsgi.ini", "env = DB_PASSWORD={{S}}"},
		{"auto.conf", "share -fstype=cifs,password={{S}},ro ://files/share"},
		{"client.properties", `sasl.jaas.config=PlainLoginModule required username="ops" password="{{S}}";`},
		{"etc/default/tomcat", `JAVA_OPTS="-Xmx1g -Ddb.password={{S}}"`},
		{"setenv.sh", `export CATALINA_OPTS="$CATALINA_OPTS -Ddb.password={{S}}"`},
		{"apache.conf", "<VirtualHost *:80>\n  SetEnv DB_PASSWORD {{S}}"},
		{"nginx.conf", "fastcgi_param DB_PASSWORD {{S}};"},
		{"nginx.conf", `proxy_set_header Authorization "Basic {{AUTH}}";`},
		{"haproxy.cfg", "  stats auth admin:{{S}}"},
		{"haproxy.cfg", "  user ops insecure-password {{S}}"},
		{"sentinel.conf", "sentinel auth-pass main {{S}}"},
		{"users.acl", "user app on >{{S}} ~* +@all"},
		{"snmpd.conf", "rocommunity {{S}} 192.0.2.0/24"},
		{"sssd.conf", "ldap_default_authtok = {{S}}"},
		{"dovecot-ldap.conf.ext", "dnpass = {{S}}"},
		{"grafana.ini", `password = """{{S}}"""`},
		{"logstash.conf", `  password => "{{S}}"`},
		{"Makefile", "DB_PASSWORD := {{S}}"},
		{".muttrc", `set imap_pass = "{{S}}"`},
		{".fetchmailrc", `poll mail user "ops" password "{{S}}"`},
		{"logon.reg", `"DefaultPassword"="{{S}}"`},
		{"gitlab.rb", `gitlab_rails['smtp_password'] = "{{S}}"`},
		{"settings/production.py", `PASSWORD = '{{S}}'`},
		{"wp-config.php", `<?php define('DB_PASSWORD', '{{S}}');`},
		{"web.config", `<!-- a --><configuration><add key="SmtpPassword" value="{{S}}"/></configuration>`},
		{"users.xml", `<a><!-- <user name="ops" password="{{S}}"/> --></a>`},
		{"hive-site.xml", "<property><name>ConnectionPassword</name><value>{{S}}</value></property>"},
		{"a.sql", "CREATE USER app IDENTIFIED WITH mysql_native_password BY '{{S}}';"},
		{"a.ps1", `$p = "{{S}}" | ConvertTo-SecureString -AsPlainText -Force`},
		{".bash_aliases", "alias db='mysql -uroot -p{{S}}'"},
		{"a.sh", `ssh db "mysqldump -uroot -p{{S}} orders"`},
		{"a.sh", "N=$(mysql -uroot -p{{S}})"},
		{"a.sh", "DB_PASSWORD=${DB_PASSWORD:-{{S}}}"},
		{"a.sh", ": ${DB_PASSWORD:={{S}}}"},
		{"a.sh", "curl -" + "u ops:{{S}} http://files/"}, // split, or this file would be a finding
		{"a.sh", `echo "ops:{{S}}" | sudo chpasswd`},
		{"Dockerfile", "RUN echo 'root:{{S}}' | chpasswd"},
		{"a.sh", "if true; then /bin/echo ops:{{S}} | /usr/sbin/chpasswd; fi"},
		{"a.sh", "echo {{S}} | docker login -u ops --password-stdin"},
		{"a.sh", "smbclient //files/share -U ops%{{S}}"},
		{"a.sh", "sqlplus app/{{S}}@orders"},
		{"a.sh", "openssl pkcs12 -export -passout pass:{{S}}"},
	} {
		scan := func(value string) (found []string) {
			for _, f := range must(defaults().Reader(t.Context(), "/"+c[0], strings.NewReader(fill(c[1], value)+"\r\n"))).Findings {
				found = append(found, string(f.Value.Expose()))
			}
			return found
		}
		secret := random(i, 4) + "+^" + random(-i, 3)
		if found := scan(secret); len(found) != 1 || found[0] != secret {
			t.Errorf("%s in %s: found %q", c[1], c[0], found)
		}
		for _, placeholder := range []string{"changeme", "$DB_PASSWORD", "${DB_PASSWORD}"} {
			if found := scan(placeholder); len(found) > 0 {
				t.Errorf("%s in %s: found %q in place of %s", c[1], c[0], found, placeholder)
			}
		}
	}
}

func TestTemplatesAndFormatStrings(t *testing.T) {
	t.Parallel()
	expect(t, scanFiles(t, defaults(), map[string]string{
		".env":            "PASSWORD=" + random(1, 24) + "%(" + random(2, 4),
		"a.sh":            `printf 'DB_PASSWORD=%s\nSMTP_PASSWORD=%s\n' "$a" "$b"` + "\nPASSWORD=${PASSWORD:?is not set}\n",
		"a.yml":           "password: ${env:SOME_NAME}\n",
		"locales/fi.json": `{"password": "salasana"}`,
	}), ".env:1 env-file")
}
