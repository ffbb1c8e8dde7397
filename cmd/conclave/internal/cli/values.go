package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	jsonobject "github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/span"
)

// ValuesHelp describes the arguments of ReadFields in a help text.
const ValuesHelp = "Values:\n  key         prompt for the value without echo\n  key=@file   read the value from a file\n  key=-       read the value from standard input\n  key=value   a literal value, visible in the shell history and process list\n  @file, -    read a JSON object from a file or standard input\n\nFiles must be UTF-8, or UTF-16 with a byte-order mark, which is not stored. The trailing newline of a single-line value is removed. To store a literal - or a value that starts with @, prefix it with a backslash."

// Positional demands arguments by name. A last name with "..." takes any number, at least one
// unless it is in brackets.
func Positional(names ...string) cobra.PositionalArgs {
	required, many := 0, false
	for _, name := range names {
		many = many || strings.Contains(name, "...")
		if !strings.HasPrefix(name, "[") {
			required++
		}
	}
	return func(_ *cobra.Command, args []string) error {
		if len(args) < required {
			return fmt.Errorf("%s is missing", names[len(args)])
		}
		if len(args) > len(names) && !many {
			return fmt.Errorf("unexpected argument %q", args[len(names)])
		}
		return nil
	}
}

// Fields are those of an object, in the order in which they were given.
type Fields struct {
	names  []string
	Values map[string]any
}

func (f *Fields) Set(name string, value any) {
	if _, there := f.Values[name]; !there {
		f.names = append(f.names, name)
	}
	f.Values[name] = value
}

// MarshalJSON implements json.Marshaler.
func (f Fields) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	b.WriteByte('{')
	for i, name := range f.names {
		if i > 0 {
			b.WriteByte(',')
		}
		err := plainjson.Write(&b, name, "")
		b.WriteByte(':')
		if err = errors.Join(err, plainjson.Write(&b, f.Values[name], "")); err != nil {
			return nil, err
		}
	}
	b.WriteByte('}')
	return b.Bytes(), nil
}

// fieldReader turns arguments into the fields of an object.
type fieldReader struct {
	command   *cobra.Command
	fields    Fields
	readStdin bool // an argument has taken standard input
	lists     bool // a key that is given again makes a list
}

// ReadFields parses the arguments that ValuesHelp describes.
func ReadFields(c *cobra.Command, args []string) (Fields, error) {
	return (&fieldReader{command: c}).all(args)
}

// ReadInput is ReadFields for the input of a call, where a key that is given again makes a list, as
// in Vault's command. The server refuses a list for a field that takes one value.
func ReadInput(c *cobra.Command, args []string) (Fields, error) {
	return (&fieldReader{command: c, lists: true}).all(args)
}

func (r *fieldReader) all(args []string) (Fields, error) {
	r.fields.Values = map[string]any{}
	for _, arg := range args {
		if err := r.read(arg); err != nil {
			return Fields{}, err
		}
	}
	return r.fields, nil
}

func (r *fieldReader) read(arg string) error {
	if arg == "-" || strings.HasPrefix(arg, "@") {
		return r.object(arg)
	}
	key, value, given := strings.Cut(arg, "=")
	if strings.HasPrefix(arg, "{") {
		return Usagef("pass a JSON object as @file, or as - for standard input")
	}
	if key == "" {
		return Usagef("missing key before =")
	}
	var text string
	var err error
	switch {
	case !given && strings.ContainsAny(key, "./") && isFile(key):
		fmt.Fprintf(r.command.ErrOrStderr(), "%s is treated as a key name. To read the file, use key=@%[1]s, @%[1]s for JSON, or --bytes %[1]s for binary data.\n", Printable(key))
		fallthrough
	case !given:
		text, err = r.ask(key)
	case value == "-" || strings.HasPrefix(value, "@"):
		text, err = r.text(key, value)
	case value == `\-` || strings.HasPrefix(value, `\@`):
		text = value[1:]
	default:
		text = value
	}
	switch {
	case err != nil:
		return err
	case !utf8.ValidString(key):
		return Usagef("a key name is not valid UTF-8")
	case !utf8.ValidString(text):
		return Usagef("the value of %s is not valid UTF-8; store it with `conclave kv put PATH --bytes FILE`, or encode it in base64", key)
	}
	return r.set(key, text)
}

func isFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

func (r *fieldReader) set(key string, value any) error {
	if before, twice := r.fields.Values[key]; twice {
		list, isList := before.([]string)
		if first, isText := before.(string); isText {
			list, isList = []string{first}, true
		}
		text, isText := value.(string)
		if !r.lists || !isList || !isText {
			return Usagef("%s is given twice", key)
		}
		value = append(list, text)
	}
	r.fields.Set(key, value)
	return nil
}

func (r *fieldReader) ask(key string) (string, error) {
	answer, err := PromptValue(r.command, key, fmt.Sprintf("use %s=- for standard input, or %s=@file", key, key))
	if err == nil && len(answer) == 0 {
		err = noValue(key)
	}
	return string(answer), err
}

// noValue is for Enter pressed too early and for a generator that has failed: neither may replace a
// password.
func noValue(key string) error {
	return fmt.Errorf("the value of %s is empty, so nothing was changed; use %s= to store an empty value", key, key)
}

// decoded reads a source, "-" or "@file", as UTF-8 without a byte-order mark.
func (r *fieldReader) decoded(source string) ([]byte, error) {
	if source == "-" && r.readStdin {
		return nil, Usagef("standard input can be read only once")
	}
	r.readStdin = r.readStdin || source == "-"
	content, err := ReadBytes(r.command, source)
	if err != nil {
		return nil, err
	}
	text, err := decodeText(source, content)
	if err == nil && !bytes.Equal(text, content) {
		fmt.Fprintf(r.command.ErrOrStderr(), "%s is stored as UTF-8 without its byte-order mark; `kv put --bytes` keeps every byte.\n", Printable(source))
	}
	return text, err
}

func (r *fieldReader) text(key, source string) (string, error) {
	content, err := r.decoded(source)
	if err != nil {
		return "", err
	}
	if content = trimLine(content); len(content) == 0 {
		return "", noValue(key)
	}
	return string(content), nil
}

func (r *fieldReader) object(source string) error {
	content, err := r.decoded(source)
	if err != nil {
		return err
	}
	if err := jsonobject.Check(content); err != nil {
		return Usagef("%s is not a valid JSON object: %v\nTo store it as the value of one key, use key=%s", source, err, source)
	}
	for f := range jsonobject.Fields(content) {
		if err := r.set(f.Name(), json.RawMessage(f.Value)); err != nil { // numbers stay as they are written
			return err
		}
	}
	return nil
}

// trimLine removes the line end of a single line: a password with one does not work. Files of
// several lines need theirs.
func trimLine(content []byte) []byte {
	if i := bytes.IndexByte(content, '\n'); i >= 0 && i == len(content)-1 {
		return bytes.TrimSuffix(content[:i], []byte("\r"))
	}
	return content
}

// Duration is a duration that may be written in days, such as 90d.
type Duration time.Duration

func (p *Duration) String() string {
	if *p == 0 {
		return ""
	}
	return span.String(time.Duration(*p))
}
func (*Duration) Type() string { return "duration" }

func (p *Duration) Set(text string) error {
	d, ok := span.Parse(text)
	if !ok {
		return errors.New("expected a duration such as 90d, 12h or 30m")
	}
	*p = Duration(d)
	return nil
}

// ExactDuration is a Duration whose text loses nothing, so that FlagSet.GetDuration can read it.
type ExactDuration time.Duration

func (p *ExactDuration) String() string {
	if *p == 0 {
		return "0" // the help omits this default
	}
	return time.Duration(*p).String()
}
func (*ExactDuration) Type() string { return "duration" }

func (p *ExactDuration) Set(text string) error { return (*Duration)(p).Set(text) }

// Time is a time: a day, a time in RFC 3339, or how long from now.
type Time time.Time

func (i *Time) String() string { return FormatTime(time.Time(*i)) }
func (*Time) Type() string     { return "time" }

func (i *Time) Set(text string) error {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, text); err == nil {
			*i = Time(t)
			return nil
		}
	}
	var after Duration
	if after.Set(text) != nil {
		return errors.New("expected a date such as 2027-01-31, a time such as 2027-01-31T12:00:00Z, or a duration from now such as 90d")
	}
	*i = Time(time.Now().Add(time.Duration(after)).Truncate(time.Second))
	return nil
}

// StdTime converts a Time to a time.Time.
func StdTime(i Time) time.Time { return time.Time(i) }

// TrimSlash removes a trailing slash.
func TrimSlash(path string) string { return strings.TrimSuffix(path, "/") }

// Seconds returns the duration in whole seconds.
func (p Duration) Seconds() uint64 { return uint64(time.Duration(p) / time.Second) }
