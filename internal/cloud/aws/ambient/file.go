package ambient

import (
	"context"
	"strings"

	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// File reads the profile "default" of a shared credentials file. Unlike AWS's library, it accepts a
// byte order mark, and never runs a command that the file names.
func File(path string) aws.Issuer {
	return func(context.Context) (aws.Expiring, error) {
		text, err := textfile.Read(path)
		if err != nil {
			return aws.Expiring{}, denied("cannot read the AWS credentials: %v", err)
		}
		return complete(parseCredentials(string(text)), path+" needs aws_access_key_id and aws_secret_access_key in the profile [default]")
	}
}

func parseCredentials(text string) aws.Credentials {
	values := defaultProfile(text)
	return aws.Credentials{AccessKeyID: values["aws_access_key_id"], SecretAccessKey: values["aws_secret_access_key"], SessionToken: values["aws_session_token"]}
}

// defaultProfile returns the first word of each setting in a credentials or config file.
func defaultProfile(text string) map[string]string {
	values, inDefault := map[string]string{}, false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if section, ok := strings.CutPrefix(line, "["); ok {
			section, _, _ = strings.Cut(section, "]")
			inDefault = strings.TrimSpace(section) == "default"
		} else if i := strings.IndexAny(line, "=:"); inDefault && i > 0 {
			if words := strings.Fields(line[i+1:]); len(words) > 0 { // a comment can follow
				values[strings.ToLower(strings.TrimSpace(line[:i]))] = strings.Trim(words[0], `"'`)
			}
		}
	}
	return values
}
