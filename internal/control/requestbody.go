package control

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/filchsched/filch/internal/base/defaults"
)

// skippedFieldsHeader is the response header that lists the request fields that the node ignored. Clients of other releases
// may send fields that this node does not know.
const skippedFieldsHeader = "Filch-Skipped"

// readBody decodes a request body of up to most bytes as one T. Unknown fields are ignored and listed in skippedFieldsHeader,
// unless the body's "must" list names them, which is an error. An entry in that list looks like "zone", or
// "commands.shell" for a nested field.
func readBody[T any](w http.ResponseWriter, r *http.Request, most int64, what string) (v T, err error) {
	if r.ContentLength > most {
		return v, bodyTooLargeError()
	}
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, most))
	if errors.As(err, new(*http.MaxBytesError)) {
		return v, bodyTooLargeError()
	}
	if err != nil {
		return v, badRequest("the request body is not a valid %s: %s", what, truncateForQuoting(err.Error()))
	}
	if refusal, ok := errors.AsType[*Error](checkLengths(b)); ok { // the decoder describes any other error
		return v, refusal
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err = d.Decode(&v); unknownField(err) != "" {
		if err := reportUnknownFields[T](w, b); err != nil {
			return v, err
		}
		v = *new(T)
		d = json.NewDecoder(bytes.NewReader(b))
		err = d.Decode(&v)
	}
	if err != nil {
		return v, badRequest("the request body is not a valid %s: %s", what, truncateForQuoting(err.Error()))
	}
	if _, err := d.Token(); err != io.EOF {
		return v, badRequest("the request body has extra data after the %s", what)
	}
	return v, nil
}

// checkLengths returns an *Error if a list or an object in a JSON text is longer than any valid request needs. It builds no
// values, because three bytes of JSON can become hundreds of bytes in memory.
func checkLengths(text []byte) error {
	c := lengthChecker{
		decoder: jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)),
		totals:  make(map[string]int),
	}
	return c.checkValue("")
}

type lengthChecker struct {
	decoder *jsontext.Decoder
	totals  map[string]int // the entries so far, by the keys of totalLimits
}

// totalLimits limits the entries of all lists with one name, such as the commands of all jobs in a request.
var totalLimits = map[string]int{
	"together": defaults.MaxNodeJobs, "commands": defaults.MaxNodeTasks, "task_nodes": defaults.MaxNodeTasks, "results_base64": defaults.MaxNodeTasks, "checkpoints": defaults.MaxNodeTasks,
}

// checkValue reads the next value, which belongs to the given field. The decoder limits the depth of the recursion.
func (c *lengthChecker) checkValue(field string) error {
	token, err := c.decoder.ReadToken()
	kind := token.Kind()
	if err != nil || kind != '[' && kind != '{' {
		return err
	}
	length := 0
	for ; c.decoder.PeekKind() != ']' && c.decoder.PeekKind() != '}'; length++ {
		if length == defaults.MaxJobTasks {
			return tooManyEntriesError(field, defaults.MaxJobTasks)
		}
		inner := ""
		if kind == '{' {
			if token, err = c.decoder.ReadToken(); err != nil {
				return err
			}
			inner = token.String()
		}
		if err := c.checkValue(inner); err != nil {
			return err
		}
	}
	field = strings.ToLower(strings.ToUpper(field)) // encoding/json ignores case, also that of letters such as "ſ"
	if limit, ok := totalLimits[field]; ok && kind == '[' {
		c.totals[field] += length
		if c.totals[field] > limit {
			return tooManyEntriesError(field, limit)
		}
	}
	_, err = c.decoder.ReadToken()
	return err
}

func tooManyEntriesError(field string, limit int) error {
	return &Error{
		Status: http.StatusRequestEntityTooLarge, Reason: ReasonTooLarge, Hint: "divide the work among several jobs and requests",
		Message: fmt.Sprintf("%s has more than %d entries", cmp.Or(truncateForQuoting(field), "the request"), limit),
	}
}

// reportUnknownFields lists the body's fields that T lacks in skippedFieldsHeader. It returns an error if "must" names such a field.
func reportUnknownFields[T any](w http.ResponseWriter, b []byte) error {
	var wish struct {
		Must []string `json:"must"`
	}
	if err := json.NewDecoder(bytes.NewReader(b)).Decode(&wish); err != nil {
		return badRequest("must: expected a list of field names: %s", truncateForQuoting(err.Error()))
	}
	for _, field := range wish.Must {
		if !hasField(reflect.TypeFor[T](), field) {
			return &Error{Status: http.StatusBadRequest, Message: fmt.Sprintf("unknown field %q, which the request marks as required", truncateForQuoting(field)), Reason: ReasonBadRequest, Hint: "use a node with a newer release, or remove the field"}

		}
	}
	var all map[string]ignoredValue
	_ = json.NewDecoder(bytes.NewReader(b)).Decode(&all) // b is an object, because it had an unknown field
	var skipped []string
	for _, field := range slices.Sorted(maps.Keys(all)) {
		if field != "must" && !hasField(reflect.TypeFor[T](), field) {
			skipped = append(skipped, strconv.QuoteToASCII(truncateForQuoting(field)))
		}
	}
	if len(skipped) > 0 {
		w.Header().Set(skippedFieldsHeader, truncateForQuoting(strings.Join(skipped, ", ")))
	}
	return nil
}

// ignoredValue discards a JSON value.
type ignoredValue struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*ignoredValue) UnmarshalJSON([]byte) error { return nil }

// hasField reports whether struct type t has a field with the JSON name path. A dot in path descends into a nested
// struct or slice of structs.
func hasField(t reflect.Type, path string) bool {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return false
	}
	first, rest, deeper := strings.Cut(path, ".")
	for _, f := range reflect.VisibleFields(t) {
		// Ignore case, as encoding/json does.
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && strings.EqualFold(name, first) {
			return !deeper || hasField(f.Type, rest)
		}
	}
	return false
}

// unknownField returns the field name from the JSON decoder's "unknown field" error, or "" for any other error.
// It has to search the text, because encoding/json has no type for that error.
func unknownField(err error) string {
	if err == nil {
		return ""
	}
	_, after, _ := strings.Cut(err.Error(), "unknown field ")
	quoted, _ := strconv.QuotedPrefix(after)
	name, _ := strconv.Unquote(quoted)
	return name
}
