package aws

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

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

func TestPartitions(t *testing.T) {
	t.Parallel()
	for region, want := range map[string]string{
		"eu-west-1": "iam.amazonaws.com", "us-gov-east-1": "iam.us-gov.amazonaws.com", "cn-northwest-1": "iam.cn-north-1.amazonaws.com.cn",
		"eusc-de-east-1": "iam.eusc-de-east-1.amazonaws.eu", "us-iso-west-1": "iam.us-iso-east-1.c2s.ic.gov",
		"us-isob-east-1": "iam.us-isob-east-1.sc2s.sgov.gov", "eu-isoe-west-1": "iam.eu-isoe-west-1.cloud.adc-e.uk",
		"us-isof-east-1": "iam.us-isof-south-1.csp.hci.ic.gov",
	} {
		if got := NewIAM(nil, nil, "", region).Endpoint; !IsRegion(region) || got != "https://"+want {
			t.Errorf("%s: %s", region, got)
		}
	}
}

func TestTransientErrorsWithStatus400(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]fault.Kind{"Throttling": fault.Unavailable, "IDPCommunicationError": fault.Unavailable, "LimitExceededException": fault.Denied} {
		if err := classify(&cloud.Response{Status: 400}, code, ""); !fault.Is(err, want) {
			t.Errorf("%s is %v", code, fault.KindOf(err))
		}
	}
}
