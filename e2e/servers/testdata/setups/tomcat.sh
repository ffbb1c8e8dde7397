# Tomcat hides a link in WEB-INF.
root=/var/lib/tomcat10/webapps/shop

install() {
  account tomcat "$1"
  mkdir -p $root/WEB-INF/{classes,lib}
  cp /usr/share/java/postgresql.jar $root/WEB-INF/lib
  printf 'spring.datasource.url=jdbc:postgresql://127.0.0.1/tomcat\nspring.datasource.username=tomcat\nspring.datasource.password=%s\n' "$1" |
    command install -m 640 -g tomcat /dev/stdin $root/WEB-INF/classes/application.properties
  # As with Spring, the properties are read when the application starts.
  cat >$root/WEB-INF/web.xml <<'EOF'
<web-app><servlet><servlet-name>shop</servlet-name><jsp-file>/index.jsp</jsp-file><load-on-startup>1</load-on-startup></servlet>
<servlet-mapping><servlet-name>shop</servlet-name><url-pattern>/user</url-pattern></servlet-mapping></web-app>
EOF
  deploy
  systemctl enable --now tomcat10
  for _ in {1..60}; do ! ask || break; sleep 1; done
  # The next start computes for 25 seconds before it opens the file.
  touch /var/log/tomcat10/slow
}

deploy() {
  cat >$root/index.jsp <<'EOF'
<%! java.util.Properties p = new java.util.Properties();
public void jspInit() {
  if (new java.io.File("/var/log/tomcat10/slow").delete()) for (long end = System.nanoTime() + 25_000_000_000L; System.nanoTime() < end;);
  try { p.load(getClass().getResourceAsStream("/application.properties")); } catch (Exception e) {} }
String get(String name) { return p.getProperty("spring.datasource." + name); } %><%
Class.forName("org.postgresql.Driver");
try (java.sql.Connection c = java.sql.DriverManager.getConnection(get("url"), get("username"), get("password"))) { out.println(c.getCatalog()); } %>
EOF
  systemctl try-restart tomcat10
}

ask() { curl -fsS -m 20 127.0.0.1:8080/shop/user | grep -x tomcat; }
