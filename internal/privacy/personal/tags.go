package personal

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"unicode/utf8"
)

// Erased is the stored form of an erased string. [Reveal] adds the suffix of its subject.
const Erased = "[erased]"

// Role is the first word of a privacy tag. A field without a tag has the empty role.
type Role string

// Package privacy documents the roles.
const (
	RoleSubject  Role = "subject"
	RolePersonal Role = "personal"
	RoleErased   Role = "erased"
	RolePublic   Role = "public"
)

// Tag is a parsed privacy tag.
type Tag struct {
	Role Role
	// Subject is the Go name of the field that holds the subject, if the tag names one.
	Subject string
	// Unique means that the erased value differs for each subject, even if it is no string.
	Unique bool
}

// mistyped matches an attempt at a privacy tag with a misspelled key or broken syntax.
var mistyped = regexp.MustCompile(`(?i)\bp[privacyste]{4,7}\s*[:=]\s*["']?(personal|subject|erased)`)

// ParseTag reads the privacy tag of f.
func ParseTag(f reflect.StructField) (Tag, error) {
	text, tagged := f.Tag.Lookup("privacy")
	if !tagged && !mistyped.MatchString(string(f.Tag)) {
		return Tag{}, nil
	}
	before, after, unique := strings.Cut(text, ",unique")
	role, subject, named := strings.Cut(before+after, ",subject=")
	switch tag := (Tag{Role(role), subject, unique}); {
	case unique && (tag.Role != RolePersonal || after != "" && after[0] != ','):
	case (tag.Role == RolePersonal || tag.Role == RoleErased) && named == (subject != ""),
		(tag.Role == RoleSubject || tag.Role == RolePublic) && !named:
		return tag, nil
	}
	return Tag{}, fmt.Errorf(`field %s has the invalid tag %#q: write privacy:"personal", "personal,subject=Field", "personal,unique", "subject", "erased" or "public"`, f.Name, f.Tag)
}

// TagAt returns the tag of a field of t, or else that of the embedded struct it belongs to.
func TagAt(t reflect.Type, index []int) (tag Tag) {
	for ; len(index) > 0 && tag.Role == ""; index = index[:len(index)-1] {
		tag, _ = ParseTag(t.FieldByIndex(index)) // Check reports the error
	}
	return tag
}

// walkFields visits the struct fields that t reaches. visit reports whether to enter the field's type.
func walkFields(t reflect.Type, seen map[reflect.Type]bool, visit func(owner reflect.Type, f reflect.StructField) bool) {
	if t == nil || seen[t] {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Map:
		walkFields(t.Key(), seen, visit)
		fallthrough
	case reflect.Pointer, reflect.Slice, reflect.Array:
		walkFields(t.Elem(), seen, visit)
	case reflect.Struct:
		for f := range t.Fields() {
			if visit(t, f) {
				walkFields(f.Type, seen, visit)
			}
		}
	}
}

type survey struct {
	personal bool
	optedIn  bool  // the type has a valid tag other than "public"; otherwise the tag key may belong to another library
	err      error // reports the invalid tags
}

// plain reports whether the type is stored as if it had no tags.
func (s survey) plain() bool { return !s.optedIn || !s.personal && s.err == nil }

var surveys sync.Map // reflect.Type -> survey

func surveyOf(t reflect.Type) survey {
	if s, ok := surveys.Load(t); ok {
		return s.(survey)
	}
	var s survey
	walkFields(t, map[reflect.Type]bool{}, func(_ reflect.Type, f reflect.StructField) bool {
		tag, err := ParseTag(f)
		s.personal = s.personal || tag.Role == RolePersonal
		s.optedIn = s.optedIn || tag.Role != "" && tag.Role != RolePublic
		s.err = errors.Join(s.err, err)
		return true
	})
	surveys.Store(t, s)
	return s
}

// Has reports whether t has a personal field at any depth.
func Has(t reflect.Type) bool { return surveyOf(t).personal }

// Codec is the writing half of eventstore.Codec.
type Codec interface {
	Marshal(v any) ([]byte, error)
}

// Locator is a codec that supports personal fields.
type Locator interface {
	// CheckPersonal reports tags of t that the codec cannot honour.
	CheckPersonal(t reflect.Type) error
	// LocatePersonal returns the personal values of v in the order of data, which Marshal returned for v.
	LocatePersonal(v any, data []byte) ([]Value, error)
}

// CheckTags reports every invalid privacy tag of t, including those that [Check] ignores.
func CheckTags(t reflect.Type) error { return surveyOf(t).err }

// Check reports the mistakes in the privacy tags of t. It ignores a type with no subject, personal or erased tag.
func Check(codec any, t reflect.Type) error {
	if s := surveyOf(t); s.plain() {
		return nil
	} else if s.err != nil {
		return s.err
	}
	locator, ok := codec.(Locator)
	if !ok {
		return fmt.Errorf("%s has personal fields, which codec %T cannot encrypt: use eventstore.Msgpack or eventstore.JSON", t, codec)
	}
	return locator.CheckPersonal(t)
}

// Marshal encodes v. The result is a marked envelope if v has personal values.
func Marshal(codec Codec, v any) ([]byte, error) {
	data, err := codec.Marshal(v)
	if err != nil {
		return data, err
	}
	return Mark(codec, v, data)
}

// Mark is [Marshal] for data that the codec has already made of v.
func Mark(codec Codec, v any, data []byte) ([]byte, error) {
	t := reflect.TypeOf(v)
	if surveyOf(t).plain() {
		return data, nil
	}
	if err := Check(codec, t); err != nil {
		return nil, err
	}
	values, err := codec.(Locator).LocatePersonal(v, data)
	switch {
	case err != nil:
		return nil, err
	case len(values) == 0:
		return data, nil
	}
	return mark(data, values), nil
}

// CheckSubject returns an error if subject is not a valid subject ID.
func CheckSubject(subject string) error {
	if subject == "" || len(subject) > 512 || !utf8.ValidString(subject) || strings.ContainsRune(subject, 0) {
		return errors.New("a subject must be 1 to 512 bytes of UTF-8 without zero bytes")
	}
	return nil
}

// Paths returns the Go paths of the personal fields of t, and of the fields that have no tag on, around or inside them.
func Paths(t reflect.Type) (personal, untagged []string) {
	seen := map[reflect.Type]bool{}
	var walk func(t reflect.Type, prefix string)
	walk = func(t reflect.Type, prefix string) {
		walkFields(t, seen, func(_ reflect.Type, f reflect.StructField) bool {
			switch roleOf(f) {
			case RolePersonal:
				personal = append(personal, prefix+f.Name)
			case "":
				if !Has(f.Type) {
					untagged = append(untagged, prefix+f.Name)
				}
				walk(f.Type, prefix+f.Name+".")
			}
			return false
		})
	}
	walk(t, "")
	return personal, untagged
}
