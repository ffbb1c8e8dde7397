package aws

import "testing"

func FuzzParseARN(f *testing.F) {
	for _, seed := range []string{"arn:aws:iam::123456789012:role/a/b", "arn:aws-cn:sts::123456789012:assumed-role/a/i-1", "arn:aws:iam::123456789012:root"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if arn, ok := ParseARN(text); ok && arn.String() != text {
			t.Errorf("%q is read as %s", text, arn)
		}
	})
}

func FuzzQueryResponse(f *testing.F) {
	f.Add(403, []byte("<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>"))
	f.Add(200, []byte("<GetCallerIdentityResponse><GetCallerIdentityResult><Arn>arn:aws:iam::123456789012:user/a</Arn>"+
		"<UserId>A</UserId><Account>123456789012</Account></GetCallerIdentityResult></GetCallerIdentityResponse>"))
	f.Fuzz(func(t *testing.T, status int, body []byte) {
		var tree element
		malformed := decodeQuery("STS", "GetCallerIdentity", status, body, &tree)
		if caller, err := DecodeCaller(status, body); err == nil && (status != 200 || malformed != nil || len(tree.texts("Arn")) == 0) {
			t.Errorf("the response is read as %v", caller)
		}
	})
}
