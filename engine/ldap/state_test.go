package ldap_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
)

// policy returns the DN of a new password policy with a lockout and one more setting.
func (w *world) policy(setting, value string) string {
	dn := "cn=p" + w.name + "," + ldaptest.Base
	w.Add(dn, ldaptest.Attributes{"objectClass": {"device", "pwdPolicy"}, "pwdAttribute": {"userPassword"}, "pwdLockout": {"TRUE"}, setting: {value}})
	return dn
}

func lockedAccount(w *world) {
	password := w.manage()
	w.Set(w.dn, "pwdPolicySubentry", w.policy("pwdLockoutDuration", "3600"))
	for _, since := range []string{"000001010000Z", time.Now().UTC().Format("20060102150405Z")} {
		w.Set(w.dn, "pwdAccountLockedTime", since)
		w.FailsWith("nothing changed: the account is locked", write, "ldap/rotate-role/app", nil)
		w.expect("the account stays locked", w.current() == password && !w.Accepts(w.dn, password))
	}
	w.Set(w.dn, "pwdAccountLockedTime", "20200101000000Z")
	w.Succeeds(write, "ldap/rotate-role/app", nil)
	w.expect("a lock that is over stops nothing", w.current() != password && w.Accepts(w.dn, w.current()))
}

func mustChange(w *world) {
	policy := w.policy("pwdMustChange", "TRUE")
	w.Set(w.dn, "pwdPolicySubentry", policy)
	w.Set(w.dn, "sn", "managed")
	w.manage()
	role := w.DynamicRole()
	role["creation_ldif"] = fmt.Sprint(role["creation_ldif"]) + "sn: managed\npwdPolicySubentry: " + policy
	dynamic, _, _ := w.issue(role)
	w.expect("both accounts are usable", len(w.Values(w.dn, "pwdReset"))+len(w.Values(dynamic, "pwdReset")) == 0)

	w.Set(w.dn, "sn", "restricted")
	w.Succeeds(write, "ldap/rotate-role/app", nil)
	w.expect("the restriction is reported", strings.Contains(fmt.Sprint(w.Succeeds(read, "sys/rotation/why/ldap/static-role/app", nil)), "pwdReset"))
}

// Only a bind showed that a lock was over, and a new role has no password to bind with.
func expiredLock(w *world) {
	w.Set(w.dn, "pwdPolicySubentry", w.policy("pwdLockoutDuration", "3600"))
	w.Set(w.dn, "pwdAccountLockedTime", "20200101000000Z")
	w.expect("the account is taken over", w.Accepts(w.dn, w.manage()))
}

// The old password was never sent.
func safeModify(w *world) {
	first, policy := w.manage(), w.policy("pwdSafeModify", "TRUE")
	w.Set(w.dn, "pwdPolicySubentry", policy)
	w.Succeeds(write, "ldap/rotate-role/app", nil)
	w.expect("the static role is rotated", w.current() != first && w.Accepts(w.dn, w.current()))

	root := w.AddUser("root"+w.name, w.password)
	w.Set(root, "pwdPolicySubentry", policy)
	w.FailsWith("pwdSafeModify", write, "ldap/static-role/new", fields{"username": "x", "dn": root, "rotation_period": "1h"})
	w.Succeeds(write, "ldap/config", fields{"binddn": root, "bindpass": w.password})
	for range 2 {
		w.Succeeds(write, "ldap/rotate-root", fields{"without_backup": true})
	}
	w.expect("the original password is revoked", !w.Accepts(root, w.password))
}

// The templates were declared as cleartext fields.
func literalPassword(w *world) {
	role := w.DynamicRole()
	ldif := strings.Replace(fmt.Sprint(role["creation_ldif"]), "{{.Password}}", w.password, 1)
	role["creation_ldif"], role["deletion_ldif"], role["rollback_ldif"] = ldif, ldif, ldif
	w.Succeeds(write, "ldap/role/a", role)
	w.Succeeds(write, "ldap/role/a", fields{"default_ttl": "2h"})
	w.expect("the role is read whole", w.Succeeds(read, "ldap/role/a", nil)["creation_ldif"] == ldif)
	files, _ := filepath.Glob(filepath.Join(w.AuditDir, "*"))
	var log strings.Builder
	for _, file := range files {
		text, _ := os.ReadFile(file) // a directory has no records
		log.Write(text)
	}
	w.expect("the audit log has only a hash", strings.Contains(log.String(), "creation_ldif") && !strings.Contains(log.String(), w.password))
}

// Every check sent the rejected password again, until the account was locked.
func rejectedBindpass(w *world) {
	w.Set(w.dn, "pwdPolicySubentry", w.policy("pwdMaxFailure", "4"))
	w.Succeeds(write, "sys/namespaces/team", nil)
	config := w.EngineConfig()
	for _, mount := range []string{"team/sys/mounts/ldap", "sys/mounts/other"} {
		w.Succeeds(write, mount, fields{"type": "ldap"})
	}
	for _, mount := range []string{"team/ldap", "other", "ldap"} {
		config["binddn"], config["bindpass"] = w.dn, ldaptest.Password()
		w.Succeeds(write, mount+"/config", config)
	}
	check := func(rejected int) {
		w.Helper()
		got := fmt.Sprint(w.Succeeds(read, "sys/lost-writes/check", nil))
		w.expect(got+" names each rejection", strings.Count(got, "bindpass is incorrect") == rejected)
		w.expect(got+" names the namespace that may not use loopback", strings.Contains(got, "team/ldap: "))
	}
	for range 3 {
		check(2)
	}
	w.expect("the account is not locked", w.Accepts(w.dn, w.password))
	w.Set(w.dn, "userPassword", config["bindpass"].(string))
	w.Succeeds(write, "ldap/config", config)
	check(1)
}
