package render

import (
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/template"
)

// maxLoop is the most iterations of loop.
const maxLoop = 1 << 20

func collectionFunctions() template.FuncMap {
	found := func(wanted []any, in any) (n int) {
		for _, value := range wanted {
			if has(in, value) {
				n++
			}
		}
		return n
	}
	return template.FuncMap{
		"in":             has,
		"contains":       func(value, in any) bool { return has(in, value) },
		"containsAll":    func(wanted []any, in any) bool { return found(wanted, in) == len(wanted) },
		"containsAny":    func(wanted []any, in any) bool { return found(wanted, in) > 0 },
		"containsNone":   func(wanted []any, in any) bool { return found(wanted, in) == 0 },
		"containsNotAll": func(wanted []any, in any) bool { return found(wanted, in) < len(wanted) },
		"explodeMap":     explodeMap,
		"loop":           loop,
	}
}

// has reports whether a list has an element, or a string has a substring.
func has(collection, value any) bool {
	if text, ok := collection.(string); ok {
		part, ok := value.(string)
		return ok && strings.Contains(text, part)
	}
	list, wanted := reflect.ValueOf(collection), reflect.ValueOf(value)
	if list.Kind() != reflect.Slice {
		return false
	}
	for i := range list.Len() {
		switch element := reflect.ValueOf(list.Index(i).Interface()); {
		case element.CanInt() && wanted.CanInt() && element.Int() == wanted.Int(),
			(element.CanFloat() || element.Kind() == reflect.String) && element.Equal(wanted):
			return true
		}
	}
	return false
}

// explodeMap turns keys such as a/b into nested maps.
func explodeMap(flat map[string]any) (map[string]any, error) {
	nested := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(flat)) {
		parent, parts := nested, strings.Split(key, "/")
		for _, part := range parts[:len(parts)-1] {
			if _, exists := parent[part]; !exists {
				parent[part] = map[string]any{}
			}
			var ok bool
			if parent, ok = parent[part].(map[string]any); !ok {
				return nil, safe("a key has both a value and keys below it")
			}
		}
		if last := parts[len(parts)-1]; last != "" {
			parent[last] = flat[key]
		}
	}
	return nested, nil
}

// loop returns the integers from a start, which is 0 by default, up to but not including an end.
func loop(bounds ...any) (all []int64, err error) {
	if len(bounds) == 1 {
		bounds = []any{0, bounds[0]}
	}
	if len(bounds) != 2 {
		return nil, safe("loop takes an end, or a start and an end")
	}
	var limits [2]int64
	for i, bound := range bounds {
		if v := reflect.ValueOf(bound); v.Kind() == reflect.String {
			limits[i], err = strconv.ParseInt(v.String(), 10, 64)
		} else {
			limits[i], err = integer(bound)
		}
		if err != nil {
			return nil, safe("loop takes integers")
		}
	}
	for i := limits[0]; i < limits[1]; i++ {
		if all = append(all, i); len(all) > maxLoop {
			return nil, safe("the loop has too many iterations")
		}
	}
	return all, nil
}

// scratch has the values that a template stores while it runs. The methods that store return an
// empty string, so that they print nothing.
type scratch struct{ values map[string]any }

func (s *scratch) Key(key string) bool {
	_, exists := s.values[key]
	return exists
}

func (s *scratch) Get(key string) any { return s.values[key] }

func (s *scratch) Set(key string, value any) string {
	if s.values == nil {
		s.values = map[string]any{}
	}
	s.values[key] = value
	return ""
}

// SetX does not overwrite.
func (s *scratch) SetX(key string, value any) string {
	if !s.Key(key) {
		s.Set(key, value)
	}
	return ""
}

func (s *scratch) mapAt(key string) (map[string]any, error) {
	s.SetX(key, map[string]any{})
	m, ok := s.values[key].(map[string]any)
	if !ok {
		return nil, safe("the scratch value is not a map")
	}
	return m, nil
}

func (s *scratch) MapSet(key, name string, value any) (string, error) {
	m, err := s.mapAt(key)
	if err == nil {
		m[name] = value
	}
	return "", err
}

// MapSetX does not overwrite.
func (s *scratch) MapSetX(key, name string, value any) (string, error) {
	m, err := s.mapAt(key)
	if _, exists := m[name]; err == nil && !exists {
		m[name] = value
	}
	return "", err
}

// MapValues returns the values in the order of their names.
func (s *scratch) MapValues(key string) (values []any) {
	m, _ := s.values[key].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(m)) {
		values = append(values, m[name])
	}
	return values
}
