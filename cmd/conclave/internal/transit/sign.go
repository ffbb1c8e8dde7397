package transit

import (
	"crypto"
	_ "crypto/sha256"
	_ "crypto/sha512"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/transitjwt"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

var hashes = map[string]crypto.Hash{"sha2-256": crypto.SHA256, "sha2-384": crypto.SHA384, "sha2-512": crypto.SHA512}

// signing is the flags of sign and verify.
type signing struct{ context, hash string }

func (s *signing) add(c *cobra.Command) *cobra.Command {
	c.Flags().StringVar(&s.context, "key-context", "", "context of a derived key")
	c.Flags().StringVar(&s.hash, "hash", "sha2-256", "hash function for ECDSA and RSA: sha2-256, sha2-384 or sha2-512")
	return c
}

// message returns a small file itself, and the digest of a large one. ECDSA and RSA give the same
// result for both.
func (s *signing) message(t *target, file string) ([]byte, []client.TransitOption, error) {
	hash, ok := hashes[s.hash]
	if !ok {
		return nil, nil, cli.Usagef("--hash must be sha2-256, sha2-384 or sha2-512")
	}
	src, err := t.open(file)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = src.Close() }()
	options := []client.TransitOption{client.WithKeyContext([]byte(s.context)), client.WithHash(s.hash)}
	start, err := io.ReadAll(io.LimitReader(src, maxValue+1))
	if err != nil || len(start) <= maxValue {
		return start, options, err
	}
	h := hash.New()
	h.Write(start)
	_, err = io.Copy(h, src)
	return h.Sum(nil), append(options, client.Prehashed()), err
}

// explainSize rewords the rejection of a digest, which the user has not asked for.
func explainSize(err error) error {
	if errors.Is(err, client.ErrPrehashedUnsupported) {
		return errors.New("the file has more than 3 MiB, the limit for Ed25519 and ML-DSA keys; sign a file of checksums, or use an ECDSA or RSA key")
	}
	return err
}

func signCommand() *cobra.Command {
	var s signing
	return s.add(onKey(&cobra.Command{
		Use: "sign KEY FILE", Short: "Sign a file", Args: cli.Positional("KEY", "FILE"),
		Long: `Sign a file, and print the signature.

ECDSA and RSA keys sign files of any size. Ed25519 and ML-DSA keys sign up to
3 MiB; for more, sign a file of checksums.`,
		Example: "  conclave transit sign releases app.tar > app.tar.sig",
	}, func(t *target, args []string) error {
		message, options, err := s.message(t, args[0])
		if err != nil {
			return err
		}
		signature, err := t.key().Sign(t.Context(), message, options...)
		if err != nil {
			return explainSize(err)
		}
		return cli.Show(t.Command, map[string]string{"signature": signature}, cli.Line(signature))
	}))
}

func verifyCommand() *cobra.Command {
	var s signing
	return s.add(onKey(&cobra.Command{
		Use: "verify KEY FILE SIGNATURE-FILE", Short: "Verify the signature of a file", Args: cli.Positional("KEY", "FILE", "SIGNATURE-FILE"),
		Long:    "Verify the signature of a file. The exit code is 2 if it is not valid.",
		Example: "  conclave transit verify releases app.tar app.tar.sig",
	}, func(t *target, args []string) error {
		text, err := cli.ReadAll(t.Command, args[1])
		if err != nil {
			return err
		}
		signature := strings.TrimSpace(string(text))
		if signature == "" {
			return errors.New("the signature file is empty")
		}
		message, options, err := s.message(t, args[0])
		if err == nil {
			err = t.key().Verify(t.Context(), message, signature, options...)
		}
		if err != nil {
			return explainSize(err)
		}
		return cli.Show(t.Command, map[string]bool{"valid": true}, cli.Linef("The signature of %s is valid.", cli.Printable(args[0])))
	}))
}

func jwtCommand() *cobra.Command {
	var clientID, audience string
	var version uint32
	c := onKey(&cobra.Command{
		Use: "jwt KEY", Short: "Sign an OAuth client assertion (private_key_jwt)", Args: cli.Positional("KEY"),
		Long: `Sign an OAuth client assertion (private_key_jwt), and print it.

The assertion replaces the client secret in one token request, within a minute.
Register the output of "conclave transit jwks" with the authorization server.`,
		Example: "  conclave transit jwt billing-oauth --client-id billing --audience https://login.example.com",
	}, func(t *target, _ []string) error {
		token, err := transitjwt.Sign(t.Context(), t.key(), version, transitjwt.ClientAssertion(clientID, audience))
		if err != nil {
			return err
		}
		if cli.Format(t.Command) != "table" {
			return cli.Show(t.Command, map[string]string{"client_assertion": token}, nil)
		}
		return cli.WriteValue(t.Command, []byte(token))
	})
	c.Flags().StringVar(&clientID, "client-id", "", "OAuth client `ID`")
	c.Flags().StringVar(&audience, "audience", "", "issuer or token endpoint `URL` of the authorization server")
	c.Flags().Uint32Var(&version, "key-version", 0, "key `version` to sign with (default: the latest)")
	cli.Must(c.MarkFlagRequired("client-id"))
	cli.Must(c.MarkFlagRequired("audience"))
	return c
}

func jwksCommand() *cobra.Command {
	return onKey(&cobra.Command{
		Use: "jwks KEY", Short: "Print the public keys as a JSON Web Key Set", Args: cli.Positional("KEY"), Example: "  conclave transit jwks billing-oauth > jwks.json",
	}, func(t *target, _ []string) error {
		set, err := transitjwt.KeySet(t.Context(), t.key())
		if err != nil {
			return err
		}
		return cli.Show(t.Command, set, cli.Line(set))
	})
}
