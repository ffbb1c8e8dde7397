package run

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/gohcl"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/internal/child"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/opens"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// configFile is the configuration of the agent. docs/reference/agent.md describes each setting.
type configFile struct {
	Directory       string   `hcl:"directory"`
	PublishedIn     string   `hcl:"published_in,optional"`
	AllowDisk       bool     `hcl:"allow_disk,optional"`
	SharedDirectory bool     `hcl:"shared_directory,optional"`
	OnDenial        string   `hcl:"on_denial,optional"`
	ProgramRereads  bool     `hcl:"program_rereads,optional"`
	TrustInterval   string   `hcl:"trust_interval,optional"`
	Check           []string `hcl:"check,optional"`

	Cluster      *clusterBlock      `hcl:"cluster,block"`
	Cache        *cacheBlock        `hcl:"cache,block"`
	Templates    []templateBlock    `hcl:"template,block"`
	Files        []fileBlock        `hcl:"file,block"`
	Fields       []fieldsBlock      `hcl:"fields,block"`
	Certificates []certificateBlock `hcl:"certificate,block"`
	Trust        []trustBlock       `hcl:"trust,block"`
	Delivery     delivery           `hcl:",remain"`
}

// delivery has the settings that stand at the top for all files, or in a block for its files.
type delivery struct {
	Owner    string        `hcl:"owner,optional"`
	Group    string        `hcl:"group,optional"`
	Mode     string        `hcl:"mode,optional"`
	OnChange []actionBlock `hcl:"on_change,block"`
}

type templateBlock struct {
	Name              string   `hcl:"name,label"`
	Source            string   `hcl:"source,optional"`
	Contents          string   `hcl:"contents,optional"`
	Link              string   `hcl:"link,optional"`
	ChangeRecord      string   `hcl:"change_record,optional"`
	ChangeRecipient   string   `hcl:"change_recipient,optional"`
	LeftDelimiter     string   `hcl:"left_delimiter,optional"`
	RightDelimiter    string   `hcl:"right_delimiter,optional"`
	ErrorOnMissingKey *bool    `hcl:"error_on_missing_key,optional"`
	Delivery          delivery `hcl:",remain"`
}

type cacheBlock struct {
	App            string `hcl:"app"`
	File           string `hcl:"file"`
	KeyFile        string `hcl:"key_file"`
	WrappedKeyFile string `hcl:"wrapped_key_file,optional"`
}

type fileBlock struct {
	Name     string   `hcl:"name,label"`
	Path     string   `hcl:"path"`
	Field    string   `hcl:"field,optional"`
	Delivery delivery `hcl:",remain"`
}

type fieldsBlock struct {
	Name     string   `hcl:"name,label"`
	Path     string   `hcl:"path"`
	Delivery delivery `hcl:",remain"`
}

type certificateBlock struct {
	Name          string            `hcl:"name,label"`
	Path          string            `hcl:"path"`
	Parameters    map[string]string `hcl:"parameters,optional"`
	PublicKeyFile string            `hcl:"public_key_file,optional"`
	Delivery      delivery          `hcl:",remain"`
}

type trustBlock struct {
	Name     string   `hcl:"name,label"`
	Paths    []string `hcl:"paths"`
	Delivery delivery `hcl:",remain"`
}

type actionBlock struct {
	Command []string `hcl:"command,optional"`
	Timeout string   `hcl:"timeout,optional"`
	Signal  string   `hcl:"signal,optional"`
	PIDFile string   `hcl:"pid_file,optional"`
	Jitter  string   `hcl:"jitter,optional"`
}

// configReader collects all problems of a file.
type configReader struct {
	dir      string // that relative paths start at
	top      delivery
	shared   []agent.Action
	problems []error
}

func (r *configReader) problem(format string, args ...any) {
	r.problems = append(r.problems, fmt.Errorf(format, args...))
}

func (r *configReader) path(name string) string {
	if name == "" || filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(r.dir, name)
}

var paddedMarker = lazyregexp.New(`^<<-?[\w-]+([ \t]+)\r?\n`)

// trimHeredocMarkers removes spaces after <<EOT, which are invisible and which HCL rejects. The
// text of strings, comments and templates has no < tokens, so it stays as it is.
func trimHeredocMarkers(text []byte) []byte {
	tokens, _ := hclsyntax.LexConfig(text, "", hcl.InitialPos) // the parser reports the errors
	for _, token := range tokens {
		if at := token.Range.Start.Byte; token.Type == hclsyntax.TokenLessThan {
			if m := paddedMarker.FindSubmatchIndex(text[at:]); m != nil {
				return trimHeredocMarkers(slices.Concat(text[:at+m[2]], text[at+m[3]:]))
			}
		}
	}
	return text
}

// readConfig reads and checks a configuration with its templates.
func readConfig(name string) (config agent.Config, _ *clusterBlock, _ error) {
	text, err := textfile.Read(name)
	if err != nil {
		return config, nil, err
	}
	r := new(configReader)
	if r.dir, err = filepath.Abs(filepath.Dir(name)); err != nil {
		return config, nil, err
	}
	var f configFile
	parsed, found := hclsyntax.ParseConfig(trimHeredocMarkers(text), name, hcl.InitialPos)
	if !found.HasErrors() {
		if slices.ContainsFunc(parsed.Body.(*hclsyntax.Body).Blocks, isVaultBlock) {
			return config, nil, fmt.Errorf("%s is a configuration of Vault Agent; docs/deliver/agent.md shows how to convert it", name)
		}
		found = gohcl.DecodeBody(parsed.Body, nil, &f)
	}
	for _, d := range found {
		where, detail := "", d.Detail
		if d.Subject != nil && !d.Subject.Empty() {
			where = fmt.Sprintf("line %d: ", d.Subject.Start.Line)
		}
		if d.Summary == "Variables not allowed" {
			detail = "variables are not supported: put a string in quotes, and write $${ for a literal ${"
		}
		r.problem("%s%s", where, detail)
	}
	if len(r.problems) == 0 {
		config = r.convert(&f)
		r.problems = append(r.problems, config.Check(), f.Cluster.resolve(r))
	}
	if err := errors.Join(r.problems...); err != nil {
		lines := slices.Compact(strings.Split(err.Error(), "\n"))
		return config, nil, fmt.Errorf("%s is not valid:\n  %s", name, strings.Join(lines, "\n  "))
	}
	return config, f.Cluster, nil
}

func isVaultBlock(b *hclsyntax.Block) bool { return b.Type == "auto_auth" || b.Type == "vault" }

func (r *configReader) convert(f *configFile) agent.Config {
	config := agent.Config{
		Directory: f.Directory, PublishedIn: f.PublishedIn, AllowDisk: f.AllowDisk, SharedDirectory: f.SharedDirectory, RemoveOnDenial: f.OnDenial == "remove", ProgramRereads: f.ProgramRereads,
		HealthCheck: f.Check,
		// A command that notified systemd would speak for the agent.
		Environment: slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "NOTIFY_SOCKET=") }),
	}
	if !slices.Contains([]string{"", "keep", "remove"}, f.OnDenial) {
		r.problem("invalid on_denial %q: use keep or remove", f.OnDenial)
	}
	if f.PublishedIn != "" && f.Cluster != nil && filepath.IsAbs(f.Cluster.Context) {
		config.OpensFile = filepath.Join(filepath.Dir(f.Cluster.Context), opens.RecordName)
	}
	if b := f.Cache; b != nil {
		config.Cache = &agent.Cache{App: b.App, File: r.path(b.File), KeyFile: r.path(b.KeyFile), WrappedKeyFile: r.path(b.WrappedKeyFile)}
	}
	r.top, r.shared = f.Delivery, r.actions(f.Delivery.OnChange)
	for _, b := range f.Templates {
		o := r.output(b.Name, b.Delivery)
		o.Link, o.ChangeRecord, o.ChangeRecipient = b.Link, b.ChangeRecord, b.ChangeRecipient
		o.Template = &agent.Template{Text: r.text(b), LeftDelimiter: b.LeftDelimiter, RightDelimiter: b.RightDelimiter, ErrorOnMissingKey: b.ErrorOnMissingKey}
		config.Outputs = append(config.Outputs, o)
	}
	for _, b := range f.Files {
		o := r.output(b.Name, b.Delivery)
		o.Path, o.Field = b.Path, b.Field
		config.Outputs = append(config.Outputs, o)
	}
	for _, b := range f.Fields {
		o := r.output(strings.TrimSuffix(b.Name, "/"), b.Delivery)
		o.Path, o.Fields = b.Path, true
		config.Outputs = append(config.Outputs, o)
	}
	for _, b := range f.Certificates {
		o := r.output(b.Name, b.Delivery)
		o.Path, o.Certificate, o.Parameters = b.Path, true, r.parameters(b)
		config.Outputs = append(config.Outputs, o)
	}
	for _, b := range f.Trust {
		o := r.output(b.Name, b.Delivery)
		o.Trust = append([]string{}, b.Paths...)
		config.Outputs = append(config.Outputs, o)
	}
	config.TrustInterval = r.duration("invalid trust_interval", f.TrustInterval)
	return config
}

// parameters adds the key in public_key_file to those of a certificate.
func (r *configReader) parameters(b certificateBlock) map[string]string {
	if b.PublicKeyFile == "" {
		return b.Parameters
	}
	key, err := textfile.Read(r.path(b.PublicKeyFile))
	switch {
	case err != nil:
		r.problem("%s: %w", b.Name, err)
	case strings.Contains(string(key), "PRIVATE KEY"), strings.TrimSpace(string(key)) == "":
		r.problem("%s: public_key_file must be the .pub file of an SSH key", b.Name)
	case b.Parameters["public_key"] != "":
		r.problem("%s: set either public_key_file or the parameter public_key", b.Name)
	}
	all := map[string]string{"public_key": string(key)}
	maps.Copy(all, b.Parameters)
	return all
}

func (r *configReader) output(name string, d delivery) agent.Output {
	o := agent.Output{Name: name, Owner: cmp.Or(d.Owner, r.top.Owner), Group: cmp.Or(d.Group, r.top.Group), OnChange: slices.Concat(r.shared, r.actions(d.OnChange))}
	if text := cmp.Or(d.Mode, r.top.Mode); text != "" {
		mode, err := strconv.ParseUint(text, 8, 9) // HCL turns the number 0640 into "640"
		if err != nil || mode == 0 {
			r.problem(`invalid mode %q: use octal digits, such as "0640"`, text)
		}
		if err == nil {
			o.Mode = fs.FileMode(mode)
		}
	}
	return o
}

// text keeps the line ends of a template file, because they are part of the output.
func (r *configReader) text(b templateBlock) string {
	if (b.Source == "") == (b.Contents == "") {
		r.problem("%s: set either source or contents", b.Name)
	}
	if b.Source == "" {
		return b.Contents
	}
	text, err := textfile.MaxDocument.ReadFile(r.path(b.Source))
	if textfile.IsUnmarked(text) {
		text, err = nil, fmt.Errorf("%s: %w", b.Source, textfile.ErrUnmarked)
	}
	if err == nil && len(text) == 0 {
		err = fmt.Errorf("%s is empty", b.Source)
	}
	if err != nil {
		r.problem("%s: %w", b.Name, err)
	}
	return string(textfile.UTF8(text))
}

func (r *configReader) actions(blocks []actionBlock) (all []agent.Action) {
	for _, b := range blocks {
		a := agent.Action{Command: b.Command, PIDFile: r.path(b.PIDFile), Timeout: r.duration("on_change: invalid timeout", b.Timeout), Jitter: r.duration("on_change: invalid jitter", b.Jitter)}
		if b.Signal != "" {
			var err error
			if a.Signal, err = child.SignalOf(b.Signal); err != nil {
				r.problem("on_change: %w", err)
				continue
			}
		}
		all = append(all, a)
	}
	return all
}

func (r *configReader) duration(problem, text string) time.Duration {
	d, ok := span.Parse(cmp.Or(text, "0"))
	if !ok {
		r.problem("%s %q: use a duration such as 30s", problem, text)
	}
	return d
}
