//go:build accept && linux

package compat

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/kube"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// generated are the fields of manifests that follow from the version or from other fields.
var generated = correction{
	request: regexp.MustCompile(`.*`),
	field:   regexp.MustCompile(`labels\.(helm\.sh/chart|app\.kubernetes\.io/version)$|annotations\.checksum/`),
}

// podChecksum is in the JSON for the upgrade check, and follows from other fields too.
var podChecksum = regexp.MustCompile(`(checksum\\?":\\?")[0-9a-f]{64}`)

// The values of the release's chart give the same objects with today's chart, and today's server
// accepts the configuration that the release's chart has rendered.
func TestHelmValues(t *testing.T) {
	t.Parallel()
	r := newest()
	chart := filepath.Join(harness.Source(t, r.commit), "deploy", "helm", "conclave")
	unset := valueNames("", readYAML(t, filepath.Join(chart, "values.yaml")))
	for _, file := range slices.Concat(r.files("values.yaml"), r.files("values-openshift.yaml")) {
		set := valueNames("", readYAML(t, file))
		unset = slices.DeleteFunc(unset, func(name string) bool { return slices.Contains(set, name) })
		was, is := render(t, chart, file), render(t, kube.Chart(), file)
		for _, name := range slices.Sorted(maps.Keys(was)) {
			object := request{Method: "helm", Path: name}
			compare(t, append(r.corrections(t), generated), answer{request: object, Answer: was[name]}, answer{request: object, Answer: is[name]})
		}
		annotations, _ := dig(was["StatefulSet/vault/secrets"], "spec.template.metadata.annotations").(map[string]any)
		dir, own := t.TempDir(), testca.New(t, "ca").Issue(x509.Certificate{DNSNames: []string{"vault.example.com"}})
		config := strings.ReplaceAll(fmt.Sprint(annotations["conclave-secrets.io/config"]), "/var/run/secrets/conclave-tls", dir)
		for name, content := range map[string]string{"conclave.hcl": config, "tls.crt": own.PEM(), "tls.key": own.KeyPEM()} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		check := exec.Command(harness.Binary(t, harness.Build{}), "server", "--check-config", "--config", filepath.Join(dir, "conclave.hcl"))
		check.Env = []string{"POD_NAME=secrets-1"}
		if out, err := check.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", file, err, out)
		}
	}
	if len(unset) > 0 {
		t.Errorf("%s lacks the values %v", r.file("values.yaml"), unset)
	}
}

func readYAML(t *testing.T, file string) (values map[string]any) {
	text, err := os.ReadFile(file)
	if err == nil {
		err = yaml.Unmarshal(text, &values)
	}
	if err != nil {
		t.Fatal(err)
	}
	return values
}

// valueNames returns the names of all values and groups of values, such as ".image.tag".
func valueNames(prefix string, values map[string]any) (names []string) {
	for key, value := range values {
		inner, _ := value.(map[string]any)
		names = append(append(names, prefix+"."+key), valueNames(prefix+"."+key, inner)...)
	}
	return names
}

// render returns the objects of a chart by KIND/NAMESPACE/NAME.
func render(t *testing.T, chart, values string) map[string]any {
	var stderr bytes.Buffer
	c := exec.Command(kube.Helm(t), "template", "prod", chart, "--namespace", "vault", "--kube-version", "1.34.0", "--include-crds", "--values", values)
	c.Env, c.Stderr = []string{"HOME=" + t.TempDir()}, &stderr
	out, err := c.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", c, err, &stderr)
	}
	out = podChecksum.ReplaceAll(out, []byte("$1"))
	objects := map[string]any{}
	for decoder := yaml.NewDecoder(bytes.NewReader(out)); ; {
		var object map[string]any
		if err := decoder.Decode(&object); errors.Is(err, io.EOF) {
			return objects
		} else if err != nil {
			t.Fatal(err)
		}
		namespace, _ := dig(object, "metadata.namespace").(string)
		objects[fmt.Sprint(object["kind"], "/", namespace, "/", dig(object, "metadata.name"))] = object
	}
}
