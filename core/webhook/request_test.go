package webhook

import (
	"encoding/base64"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

// The example is that of the libraries of Standard Webhooks.
func TestSignature(t *testing.T) {
	t.Parallel()
	key, err := base64.StdEncoding.DecodeString("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Unix(1614265330, 0)
	present, former := &peerv1.WebhookRecord_Key{Key: key}, &peerv1.WebhookRecord_Key{Key: []byte("former"), Until: now.Unix() + 1}
	sign := func(at time.Time, keys ...*peerv1.WebhookRecord_Key) string {
		return sign(keys, at, "msg_p5jXN8AQM9LWM0D4loKWxJek", now, []byte(`{"test": 2432232314}`))
	}
	const want = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
	if got := sign(now, present); got != want {
		t.Errorf("the signature is %s", got)
	}
	if got := strings.Fields(sign(now, present, former)); len(got) != 2 || got[0] != want {
		t.Errorf("with a former key there are %v", got)
	}
	if got := sign(now.Add(time.Second), present, former); got != want {
		t.Errorf("after the end of the former key there is %s", got)
	}
}

func TestPatterns(t *testing.T) {
	t.Parallel()
	for pattern, ok := range map[string]bool{
		"*": true, "rotation.*": true, "rotation.failed": true, "secret.expires-soon": true, "a.b.c.*": true,
		"": false, "rotation*": false, "*.failed": false, "Rotation": false, "rotation.": false, "a b": false, "**": false,
	} {
		if err := check(&conclavev1.Webhook{Url: "https://hooks.example/", Events: []string{pattern}}); (err == nil) != ok {
			t.Errorf("%q: %v", pattern, err)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	t.Parallel()
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for value, want := range map[string]time.Duration{
		"": 0, "soon": 0, "-5": 0, "120": 2 * time.Minute, "86400": time.Hour, "99999999999999999999999": time.Hour,
		"Tue, 01 Jan 2030 00:10:00 GMT": 10 * time.Minute, "Mon, 31 Dec 2029 00:10:00 GMT": 0,
	} {
		if got := retryAfter(value, now); got != want {
			t.Errorf("%q: got %v, want %v", value, got, want)
		}
	}
}
