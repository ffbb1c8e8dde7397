package ldap_test

import (
	"fmt"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/ldaptest"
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
