package credfile

import (
	"encoding/base64"
	"slices"
	"strings"
)

// maxDepth bounds the nesting of JSON, YAML and XML. Deeper members count as members of this level.
const maxDepth = 200

// object is a JSON object, a YAML mapping, an XML element, or a list.
type object struct {
	name    string
	members []member
	// earlier is the number of credentials that were found before the object began.
	earlier int
	// data has the members of a child named data or stringData, which a Kubernetes Secret holds.
	data, stringData []member
}

type member struct {
	name string
	field
}

// tree receives a nested document from a parser. It examines each object when it ends, and keeps
// nothing of it.
type tree struct {
	*document
	open    []object
	tooDeep int
	// key is the latest <key> of a property list.
	key string
}

func newTree(d *document) *tree { return &tree{document: d, open: make([]object, 1)} }

func (t *tree) begin(name string) {
	if len(t.open) == maxDepth {
		t.tooDeep++
		return
	}
	t.open = append(t.open, object{name: name, earlier: len(t.found)})
}

func (t *tree) value(name string, f field) {
	t.connection(f)
	if o := &t.open[len(t.open)-1]; name != "" && f.value != "" {
		o.members = append(o.members, member{name, f})
	}
}

func (t *tree) end() {
	if t.tooDeep > 0 {
		t.tooDeep--
		return
	}
	if len(t.open) == 1 {
		return
	}
	t.examine()
	o, parent := t.open[len(t.open)-1], &t.open[len(t.open)-2]
	switch t.open = t.open[:len(t.open)-1]; o.name {
	case "data":
		parent.data = o.members
	case "stringData":
		parent.stringData = o.members
	}
}

// finish ends what a truncated document has left open.
func (t *tree) finish() {
	for t.tooDeep = 0; len(t.open) > 1; {
		t.end()
	}
	t.examine()
}

func (o *object) get(names ...string) field {
	for _, m := range o.members {
		if slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, m.name) }) {
			return m.field
		}
	}
	return field{}
}

func (t *tree) inside(name string) bool {
	return slices.ContainsFunc(t.open, func(o object) bool { return o.name == name })
}

// context names what the innermost object describes.
func (t *tree) context() string {
	context := t.open[len(t.open)-1].get("driver", "driverClassName", "adapter", "engine").value
	for _, o := range t.open[max(len(t.open)-3, 0):] {
		context += " " + o.name
	}
	return context[:min(len(context), 300)]
}

func (t *tree) examine() {
	o := &t.open[len(t.open)-1]
	if o.get("kind").value == "Secret" {
		t.as("kubernetes-secret", func() { t.kubernetesSecret(o) })
	}
	context := ""
	setting := func(name string, f field) {
		if !namesCredential(name) && classOfName(name) == "" || o.name == "encryptedData" || o.name == "scripts" {
			return
		}
		if context == "" {
			context = t.context()
		}
		if o.name == "user" && t.inside("users") && among(name, "token password client-secret") {
			t.as("kubeconfig", func() { t.setting(context, name, f) })
		} else {
			t.setting(context, name, f)
		}
	}
	for _, m := range o.members {
		if m.name == "auth" && (t.inside("auths") || strings.HasSuffix(t.path, ".dockercfg")) {
			t.as("docker-auth", func() { t.basicAuth(m.field) })
		}
		setting(m.name, m.field)
		switch {
		case m.name == "key" || m.name == "Key": // {"Jwt": {"Key": "..."}}
			t.guess(o.name+"_key", m.field)
		case o.name == "scripts" || m.name == "Authorization":
			t.insideLiteral(m.field)
		}
	}
	// {"name": "DB_PASSWORD", "value": "..."} and <add key="DbPassword" value="..."/>
	value := o.get("value", "ParameterValue", elementText)
	if name := o.get("name", "key", "ParameterKey"); name.value != "" {
		setting(name.value, value)
	} else if value.value != "" {
		if strings.EqualFold(o.get("encoding").value, "base64") {
			value.value = decodeBase64(value.value)
		}
		setting(o.name, value)
	}
	// the parameters of CloudFormation, Azure Resource Manager and CI pipelines
	if value := o.get("default", "defaultValue"); value.value != "" {
		t.guess(firstCredential(o.name, o.get("name").value), value)
	}
	if t.rule == "terraform-state" {
		t.terraform(o)
	}
}

// as attributes what f finds to a more specific rule than that of the format.
func (d *document) as(rule string, f func()) {
	format := d.rule
	d.rule = rule
	f()
	d.rule = format
}

func (t *tree) kubernetesSecret(o *object) {
	// The members of data were examined before their encoding was known.
	if len(o.data) > 0 {
		first, last := o.data[0].start, o.data[len(o.data)-1].start
		kept := slices.DeleteFunc(t.found[o.earlier:], func(c Credential) bool { return first <= c.Start && c.Start <= last })
		t.found = t.found[:o.earlier+len(kept)]
	}
	for i, m := range slices.Concat(o.data, o.stringData) {
		if i < len(o.data) {
			m.value = strings.TrimSuffix(decodeBase64(m.value), "\n")
		}
		switch class := classOfName(m.name); {
		case strings.Contains(m.value, "\n") || strings.HasPrefix(m.value, "{"):
			for _, c := range Parse(strings.Replace(m.name, ".dockerconfigjson", "config.json", 1), []byte(m.value)) {
				t.add(c.Class, field{c.Value, m.start, m.end})
			}
		case class == Password && namesDatabase(m.name):
			t.add(DBCredential, m.field)
		case class != "":
			t.add(class, m.field)
		}
	}
}

// terraform finds the values that a state holds under neutral names.
func (t *tree) terraform(o *object) {
	if o.get("bcrypt_hash").value != "" { // random_password
		t.add(Password, o.get("result"))
	}
	if o.get("sensitive").value == "true" && classOfName(o.name) == "" && t.isPlausible(Password, o.name, o.get("value").value) {
		t.add(Password, o.get("value"))
	}
	if secret := o.get("secret_string", "secret_data"); strings.HasPrefix(secret.value, "{") {
		for _, c := range Parse("secret.json", []byte(secret.value)) {
			t.add(c.Class, field{c.Value, secret.start, secret.end})
		}
	} else {
		t.add(Password, secret)
	}
}

// basicAuth records the password of user:password in base64.
func (d *document) basicAuth(f field) {
	_, f.value, _ = strings.Cut(decodeBase64(f.value), ":")
	d.add(Password, f)
}

func decodeBase64(text string) string {
	decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(text, "=\n"))
	if err != nil {
		return ""
	}
	return string(decoded)
}
