// Command age implements the invocations of age and age-keygen that the manual uses. The real
// programs need modules that Conclave does not depend on.
package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"

	"filippo.io/age"
	"filippo.io/age/armor"
)

func main() {
	keygen, args := filepath.Base(os.Args[0]) == "age-keygen", os.Args[1:]
	switch {
	case keygen && len(args) == 2 && args[0] == "-o":
		file := must(os.OpenFile(args[1], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600))
		must(fmt.Fprint(file, must(age.GenerateX25519Identity())))
	case keygen && len(args) == 2 && args[0] == "-y":
		fmt.Println(identity(args[1]).Recipient())
	case !keygen && len(args) == 4 && args[0] == "--decrypt" && args[1] == "-i":
		file := must(os.ReadFile(args[3]))
		var encrypted io.Reader = bytes.NewReader(file)
		if bytes.Contains(file, []byte(armor.Header)) {
			encrypted = armor.NewReader(encrypted)
		}
		must(io.Copy(os.Stdout, must(age.Decrypt(encrypted, identity(args[2])))))
	default:
		log.Fatalf("unsupported arguments: %q", os.Args)
	}
}

func identity(path string) *age.X25519Identity {
	return must(age.ParseX25519Identity(string(must(os.ReadFile(path)))))
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
