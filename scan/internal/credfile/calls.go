package credfile

import "strings"

// parameter returns a name for the current argument of a call if it can be a credential. It gets
// the text after the argument.
func (b *bracket) parameter(after string) string {
	switch {
	case b.index > 4 && b.open != '[':
		return ""
	case b.open == '[':
		if strings.HasPrefix(b.previous, "--") {
			return b.previous
		}
		if b.callee != "auth" {
			return ""
		}
	case b.index > 0 && namesCredential(b.previous) && (b.open == '(' || b.index == 1): // getenv("PASSWORD", "...")
		return b.previous
	case b.index == 0 && namesCredential(b.callee) && !strings.HasPrefix(strings.ToLower(b.callee), "get") && !strings.HasPrefix(after, ","):
		return b.callee
	case b.open == '{':
		return ""
	case b.index == 0 && (isFallback(b.callee) || isConversion(b.callee)), b.index == 1 && namesCredential(b.outer) && isLookup(b.callee):
		return b.outer
	case b.index > 0 && strings.HasPrefix(after, ".toCharArray"):
		return "password"
	}
	if b.previous != "this" && takesPassword(strings.ToLower(b.callee), b.index, !strings.HasPrefix(after, ",")) {
		return "password"
	}
	return ""
}

func isFallback(callee string) bool {
	switch callee {
	case "orElse", "getOrElse", "unwrap_or", "unwrap_or_else", "default", "value_or", "equals", "Equals":
		return true
	}
	return false
}

func isConversion(callee string) bool {
	switch callee {
	case "String", "Field", "from", "new", "of", "Some", "Ptr", "StringPtr", "encode", "GetBytes", "Sensitive", "sensitive", "unsafePlainText", "plainText":
		return true
	}
	return false
}

func isLookup(callee string) bool {
	return containsAny(strings.ToLower(callee), "env", "get", "fetch", "lookup", "config", "coalesce") || callee == "Or"
}

// takesPassword knows where common libraries take a password or a signing key without a name.
func takesPassword(callee string, index int, isLast bool) bool {
	switch callee {
	case "login", "signin", "authenticate", "http_auth", "basic", "userpassword", "simple_bind", "simple_bind_s", "bind_s", "simplebind",
		"username_pw_set", "createhmac", "sign", "verify", "encode", "decode", "newstaticv4", "authenticateasync", "creds", "auth_password":
		return index == 1
	case "getconnection", "pdo", "mysqli", "mysqli_connect", "mysql_connect", "mysql_pconnect", "odbc_connect", "ldap_bind", "ftp_login", "ftp", "ftp_tls", "create_superuser", "create_user",
		"sequelize", "plainauth", "ssh2_auth_password", "directoryentry", "createcredential", "hash_hmac", "drivermanagerdatasource":
		return index == 2
	case "connect", "connection", "createconnection", "begin", "newinstance":
		return index == 2 || index > 0 && isLast
	case "auth":
		return index == 1 || index == 0 && isLast
	case "oci_connect", "bind":
		return index == 1
	case "mysql_real_connect":
		return index == 3
	case "pqsetdblogin":
		return isLast
	case "hashpw", "hashsync", "password_hash", "generate_password_hash", "fernet", "secretkeyspec", "hmac256", "hmac512", "hmacshakeyfor", "signedstring", "cookieparser", "newcookiestore":
		return index == 0
	}
	for _, suffix := range []string{"credential", "credentials", "credentialsprovider", "auth", "authentication", "authenticator", "authprovider"} {
		if strings.HasSuffix(callee, suffix) {
			return index == 1 || index == 2 && isLast
		}
	}
	return false
}
