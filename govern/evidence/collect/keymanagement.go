package collect

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/advice"
)

var keyManagementItem = definition{evidencepack.PolicyItem, "Key management policy", (*item).keyManagement, []criterion{
	{
		text:  "The keyring rotates automatically, and often enough.",
		check: (*item).checkKeyring,
	},
	{
		text:  "No rotation policy or team schedule is paused. No policy sets a greater maximum age than the framework allows for its class, or for keys if it names no class.",
		check: (*item).checkAllRotationPolicies, metIfNone: true,
	},
	{
		text:  "No policy for generated passwords allows a shorter one than the framework.",
		check: (*item).checkAllPasswordPolicies, metIfNone: true,
	},
}}

func (it *item) keyManagement() {
	it.section("Generation",
		"Keys and passwords that Conclave generates come from the operating system's cryptographic random number generator.",
		"Generated passwords follow the password policy that their rotation policy or connection names.")
	it.section("Storage",
		"Stored secrets and keys are encrypted with XAES-256-GCM before they are replicated or written to disk, with separate keys for each namespace.",
		"The root key encrypts the keyring. It is not stored in plaintext, and a node erases it from memory when it is sealed.")
	it.describeCustody()
	it.section("Distribution",
		"Nodes authenticate each other with mutual TLS. A node receives the root key only as a member of the cluster, encrypted with ML-KEM-768 and X25519.",
		"The API exports a transit key only if it is marked as exportable, and never returns the stored private key of an issuer.",
		"A threshold of key shares and a snapshot give all keys, including those, with \"conclave operator snapshot export\". That happens outside the cluster, and leaves no audit record.")
	it.describeCryptoperiods()
	it.describeRetirement()
	it.section("Protection against substitution",
		"Encryption binds each stored record to its name, so a record that was altered or swapped does not decrypt.",
		"A request that changes a key needs a permission, and is recorded in the audit log.")
	it.notCovered("Organizational procedures: appointing custodians, approving this policy, and guidance for customers who share keys.")
}

func (it *item) section(title string, statements ...string) {
	it.pack.Policy = append(it.pack.Policy, evidencepack.Section{Title: title, Statements: statements})
}

func (it *item) describeCustody() {
	var all []string
	switch p, known := it.shares(); {
	case known && p.Threshold == 1:
		all = append(all, "A single key share recovers the root key, so there is no split knowledge.")
	case known:
		all = append(all, fmt.Sprintf("The root key is split into %d key shares. Unsealing with shares, a rekey and adding a seal each need %d of them.", p.Shares, p.Threshold))
	}
	for _, s := range it.seals() {
		all = append(all, fmt.Sprintf("The seal %s (%s %s) also protects the root key, and lets nodes unseal without key shares.", s.Name, s.Type, s.Key))
	}
	all = append(all, "Pairing a follower cluster, which receives the keyring, needs the consent of the key custodians.")
	it.section("Split knowledge and dual control", all...)
}

const keyringSettings = "sys/rotate/config"

func (it *item) checkKeyring() int {
	limit := it.want.MaxKeyAgeSeconds
	fix := fmt.Sprintf("write %s enabled=true interval=%d", keyringSettings, limit)
	switch c := read[*conclavev1.RotateSettings](it, "", keyringSettings, nil); {
	case c == nil:
		return 0
	case !c.GetEnabled():
		it.violation("", keyringSettings, "Automatic rotation of the keyring is disabled.", fix)
	case c.GetInterval() > limit:
		it.violation("", keyringSettings, fmt.Sprintf("The keyring is rotated after %s, and the limit is %s.", duration(c.GetInterval()), duration(limit)), fix)
	}
	return 1
}

func (it *item) describeCryptoperiods() {
	var all []string
	if c := read[*conclavev1.RotateSettings](it, "", keyringSettings, nil); c.GetEnabled() {
		all = append(all, fmt.Sprintf("The keyring is rotated after %s or %d writes. Stored records are then re-encrypted.", duration(c.GetInterval()), c.GetMaxOperations()))
	} else if c != nil {
		all = append(all, "The keyring is rotated only manually.")
	}
	if term, known := it.keyTerm(); known {
		all = append(all, fmt.Sprintf("The current key term is number %d, in use since %s.", term.Term, date(term.Installed)))
	}
	it.section("Cryptoperiods", append(all, "Secrets and transit keys are due for rotation under the rotation policies below, or on their own schedule.")...)
}

func (it *item) describeRetirement() {
	all := []string{"Destroying a transit key or deleting a namespace produces a signed receipt, which names the snapshots that still have the key."}
	if r := it.readiness(); r.GetSettings() != nil {
		all = append(all, fmt.Sprintf("After a compromise, a break-glass order revokes and rotates credentials. It needs %d of these approvers: %s.",
			r.Settings.Threshold, list(approversOf(r))),
			"With --emergency, one approver activates an order alone. That raises an alarm for at least 24 hours, and until enough other approvers have signed.")
	} else if r != nil {
		all = append(all, "No approvers are configured for emergency revocation.")
	}
	it.section("Replacement and destruction", all...)
}

func selectorOf(p *conclavev1.RotationPolicy) string {
	var terms []string
	for _, term := range [][2]string{{"path", p.Path}, {"class", p.Class}, {"owner", p.Owner}, {"environment", p.Environment}, {"sensitivity", p.Sensitivity}} {
		if term[1] != "" {
			terms = append(terms, term[0]+"="+term[1])
		}
	}
	return cmp.Or(list(terms), "everything")
}

func (it *item) checkAllRotationPolicies() int {
	t := it.table("rotation-policies", "Rotation policies", "namespace", "policy", "selects", "maximum_age", "renew_before", "schedule", "rotator", "password_policy")
	for _, namespace := range it.namespaces() {
		it.checkRotationPolicies(namespace, t)
		it.checkTeamSchedules(namespace, t)
	}
	return t.Len()
}

func (it *item) checkRotationPolicies(namespace string, t *evidencepack.Table) {
	const directory = "sys/rotation/policies"
	for name, p := range readEach[*conclavev1.RotationPolicy](it, namespace, directory) {
		t.Add(namespace, name, selectorOf(p), duration(p.MaxAgeSeconds), duration(p.RenewBeforeSeconds), p.Schedule, cmp.Or(p.Rotator, "manual"), p.PasswordPolicy)
		limit, object, fix := it.maxAge(p.Class, ""), directory+"/"+name, "rotation policy "+advice.Quote(name)
		if p.Class == "" { // it may select only keys; the item rotation checks each age
			limit = max(limit, it.want.MaxKeyAgeSeconds)
		}
		switch {
		case p.MaxAgeSeconds > limit:
			problem := fmt.Sprintf("It allows an age of %s, and the limit is %s.", duration(p.MaxAgeSeconds), duration(limit))
			it.violation(namespace, object, problem, fix+" max_age="+duration(it.maxAge(p.Class, "")))
		case p.Paused || p.Suspended != nil:
			it.violation(namespace, object, "It is paused or suspended, and rotates nothing.", fix+" paused=false")
		}
	}
}

// checkTeamSchedules leaves their periods to the item rotation, which checks each age.
func (it *item) checkTeamSchedules(namespace string, t *evidencepack.Table) {
	for _, s := range it.rotationReport(namespace).scheduled {
		if s.Rotator == nil { // it was stopped
			continue
		}
		next := "on request"
		if s.Due != nil {
			next = "next due on " + date(timeOf(s.Due))
		}
		t.Add(namespace, s.Policy, "path="+s.Path, "", "", next, s.GetRotator(), "")
		if slices.Contains(s.Notes, "paused") {
			it.violation(namespace, s.Path, "Its schedule is paused or suspended, and rotates nothing.", "rotation why "+advice.Quote(s.Path))
		}
	}
}

func (it *item) checkAllPasswordPolicies() int {
	it.notCovered("The minimum length of the passwords that users choose, such as password_min_length of userpass.")
	t := it.table("password-policies", "Password policies", "namespace", "policy", "length", "character_sets")
	for _, namespace := range it.namespaces() {
		it.checkPasswordPolicies(namespace, t)
	}
	return t.Len()
}

func (it *item) checkPasswordPolicies(namespace string, t *evidencepack.Table) {
	const directory = "sys/policies/password"
	for name, p := range readEach[*conclavev1.PasswordPolicy](it, namespace, directory) {
		object := directory + "/" + name
		rules, err := policy.ParsePassword(p.Policy)
		if it.failed(namespace, object, err) {
			continue
		}
		t.Add(namespace, name, strconv.Itoa(rules.Length), strconv.Itoa(len(rules.Charsets)))
		if least := int(it.want.MinPasswordLength); rules.Length < least {
			problem := fmt.Sprintf("Its passwords have %d characters, and %d are required.", rules.Length, least)
			it.violation(namespace, object, problem, "write "+advice.Quote(object)+" policy=@FILE")
		}
	}
}
