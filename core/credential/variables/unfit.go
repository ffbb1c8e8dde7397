package variables

import (
	"errors"
	"strings"

	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// maxUnfit bounds the work of Unfit, which builds the environment once for each problem.
const maxUnfit = 20

// Unfit returns why "conclave run" without flags could not pass resolved variables of a config to a
// program, by variable. The caller must be able to read the config.
func (q *Query) Unfit(config reference.Place, all []reference.Variable) (map[string]error, error) {
	fields, isFile, err := q.exported(all)
	if err != nil {
		return nil, err
	}
	request := dotenv.Request{
		Paths: []string{config.String()}, Sources: map[string]dotenv.Source{config.String(): {Fields: fields}},
		IsFile: func(name string) bool { return isFile[strings.ToUpper(name)] },
	}
	problems := map[string]error{}
	for range maxUnfit {
		_, err := dotenv.Build(request)
		problem, found := errors.AsType[*dotenv.FieldError](err)
		if !found {
			return problems, err
		}
		problems[problem.Field] = problem
		delete(fields, problem.Field)
	}
	return problems, nil
}

// Oversized returns why the variables are too large together, if they are.
func (q *Query) Oversized(all []reference.Variable) (problem, err error) {
	fields, isFile, err := q.exported(all)
	values := map[string]string{}
	for field, value := range fields {
		if isFile[strings.ToUpper(field)] {
			continue
		}
		for _, name := range dotenv.Names(fields, field, false) {
			values[name] = value
		}
	}
	return dotenv.CheckTotal(values), err
}

// exported returns the values that a program gets, and which of them are files, by uppercase name.
func (q *Query) exported(all []reference.Variable) (fields map[string]string, isFile map[string]bool, err error) {
	fields, isFile = map[string]string{}, map[string]bool{}
	for _, v := range all {
		s, err := q.Open(v.Sources[0].Place, 0)
		if err != nil {
			return nil, nil, err
		}
		if info := s.Info[v.Name]; !info.GetInclusion() {
			fields[v.Name], isFile[strings.ToUpper(v.Name)] = v.Value, info.GetFile()
		}
	}
	return fields, isFile, nil
}
