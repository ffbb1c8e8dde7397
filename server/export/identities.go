package export

import (
	"cmp"
	"encoding/base32"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

func appRole(r record) error {
	role := new(peerv1.AppRoleRecord)
	if err := r.load(role); err != nil {
		return err
	}
	return r.copyRead(r.path, fields{"role_id": role.Role.GetRoleId()})
}

func awsAuthConfig(r record) error {
	if r.name == "client" {
		return withCredentials[*conclavev1.AWSAuthConfig](r)
	}
	return asRead(r)
}

func user(r record) error {
	u := new(peerv1.UserRecord)
	if err := r.load(u); err != nil {
		return err
	}
	p, encode := u.Password, base64.RawStdEncoding.EncodeToString
	f := fields{"password_hash": p.GetBcrypt()}
	if len(p.GetKey()) > 0 {
		f["password_hash"] = fmt.Sprintf("$argon2id$v=19$m=%d,t=%d,p=1$%s$%s", p.MemoryKib, p.Rounds, encode(p.Salt), encode(p.Key))
	}
	if u.Factor != nil && !r.withholds(r.path+"#totp_key") {
		f["totp_key"] = base32.StdEncoding.EncodeToString(u.Factor.Secret)
	}
	return r.copyRead(r.path, f)
}

func mfaSettings(r record) error {
	s := new(peerv1.MFASettings)
	err := r.load(s)
	for _, id := range slices.Sorted(maps.Keys(s.Methods)) {
		err = cmp.Or(err, r.in("identity").copyRead("mfa/method/totp/"+id))
	}
	for _, name := range slices.Sorted(maps.Keys(s.Enforcements)) {
		err = cmp.Or(err, r.in("identity").copyRead("mfa/login-enforcement/"+name))
	}
	return err
}

func mfaEnrollment(r record) error {
	r = r.in("identity")
	e, path := new(peerv1.MFAEnrollment), "mfa/enrollment/"+r.name
	if err := r.load(e); err != nil || r.withholds(path) {
		return err
	}
	return r.write(path, fields{"key": base32.StdEncoding.EncodeToString(e.Secret), "algorithm": e.Algorithm, "digits": e.Digits, "period": e.Period})
}

func identityTokens(r record) error {
	r = r.in("identity")
	k, path := new(peerv1.IdentityTokenKeyRecord), "oidc/"+r.name
	if r.name == "fence" {
		return nil
	}
	if isKey := strings.HasPrefix(r.name, "key/") || r.name == "plugins/key"; !isKey || r.withholds(path) {
		return r.copyRead(path)
	}
	if err := r.load(k); err != nil {
		return err
	}
	var versions []fields
	for _, v := range append([]*peerv1.IdentityTokenKeyRecord_Version{k.Current, k.Next}, k.Retired...) {
		if v != nil {
			versions = append(versions, fields{
				"id": v.Id, "algorithm": v.Algorithm, "private_key": pemOf("PRIVATE KEY", v.PrivateKey), "public_key": pemOf("PUBLIC KEY", v.PublicKey),
			})
		}
	}
	return r.copyRead(path, fields{"versions": versions})
}
