package commandhttp

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

const maxTags = 32

// ETag returns the strong entity tag of a stream version, such as "v7", including the quotes. It returns the empty
// string for a stream without events.
func ETag(v eventstore.Version) string {
	if v <= 0 {
		return ""
	}
	return `"v` + strconv.FormatInt(int64(v), 10) + `"`
}

// contentETag returns a strong entity tag derived from a response body, for resources without a version.
func contentETag(body []byte) string {
	sum := sha256.Sum256(body)
	return `"b` + base64.RawURLEncoding.EncodeToString(sum[:18]) + `"`
}

// entityTag is an entity tag as defined in RFC 9110, section 8.8.3.
type entityTag struct {
	weak bool
	text string // including the quotes
}

// version returns the stream version of a tag that [ETag] produced, even if a proxy has weakened it. It reports false
// for any other tag.
func (t entityTag) version() (eventstore.Version, bool) {
	digits, hasPrefix := strings.CutPrefix(t.text, `"v`)
	if !hasPrefix {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSuffix(digits, `"`), 10, 64)
	v := eventstore.Version(n)
	return v, err == nil && ETag(v) == t.text // rejects other spellings, such as "v007"
}

// tagList is the value of If-Match or If-None-Match.
type tagList struct {
	present bool
	any     bool // "*"
	tags    []entityTag
}

// matches reports whether the list contains the current tag. A weak tag matches only if allowWeak is true (RFC 9110,
// section 8.8.3.2), or if it is a version. An empty current tag means that the resource does not exist.
func (l tagList) matches(current string, allowWeak bool) bool {
	if current == "" {
		return false
	}
	return l.any || slices.ContainsFunc(l.tags, func(t entityTag) bool {
		_, isVersion := t.version()
		return t.text == current && (allowWeak || !t.weak || isVersion)
	})
}

func parseConditions(h http.Header) (match, noneMatch tagList, err error) {
	if match, err = parseTags(h, "If-Match"); err == nil {
		noneMatch, err = parseTags(h, "If-None-Match")
	}
	return match, noneMatch, err
}

// parseTags parses a header whose value is "*" or a list of entity tags.
func parseTags(h http.Header, name string) (tagList, error) {
	values := h.Values(name)
	if len(values) == 0 {
		return tagList{}, nil
	}
	s := scanner{text: strings.Join(values, ",")}
	l := tagList{present: true}
	invalid := func(detail string) (tagList, error) {
		return tagList{}, &Problem{
			Kind: kindSyntax, Field: name, Value: Shorten(s.text), Detail: detail,
			Remedy: `send an ETag exactly as received, such as "v7", a comma-separated list of ETags, or *`,
		}
	}
	for {
		s.skipSpaces()
		switch {
		case s.atEnd():
			if !l.any && len(l.tags) == 0 {
				return invalid("the header has no entity tag")
			}
			return l, nil
		case s.consume(','): // a list may have empty elements
			continue
		case s.consume('*'):
			if l.any || len(l.tags) > 0 {
				return invalid("* cannot be combined with other values")
			}
			l.any = true
		default:
			tag, ok := readTag(&s)
			switch {
			case !ok:
				return invalid("the header is not a list of entity tags")
			case l.any:
				return invalid("* cannot be combined with other values")
			case len(l.tags) == maxTags:
				return invalid("the header has more than " + strconv.Itoa(maxTags) + " entity tags")
			}
			l.tags = append(l.tags, tag)
		}
		if s.skipSpaces(); !s.atEnd() && !s.consume(',') {
			return invalid("the header is not a list of entity tags")
		}
	}
}

func readTag(s *scanner) (t entityTag, ok bool) {
	if strings.HasPrefix(s.text[s.pos:], "W/") {
		t.weak = true
		s.pos += len("W/")
	}
	from := s.pos
	if !s.consume('"') {
		return t, false
	}
	s.readWhile(func(c byte) bool { return c == 0x21 || c >= 0x23 && c != 0x7f })
	if !s.consume('"') {
		return t, false
	}
	t.text = s.text[from:s.pos]
	return t, true
}

// impossibleVersion is a version that no stream reaches. Expecting it makes a command fail with the stream's actual
// version, which the 412 response then reports.
const impossibleVersion = eventstore.Version(math.MaxInt64 >> 1)

// expectedVersions lists the stream versions at which a command may run.
type expectedVersions []eventstore.ExpectedVersion

// try calls write with the first version, or with nil if there is none. After a mismatch, it calls write again if the
// stream's actual version is also in the list.
func (versions expectedVersions) try(write func(*eventstore.ExpectedVersion) error) (err error) {
	if len(versions) == 0 {
		return write(nil)
	}
	for i := range versions { // bounded, in case the stream keeps changing
		err = write(new(versions[i]))
		mismatch, ok := errors.AsType[*aggregate.VersionError](err)
		if !ok {
			return err
		}
		next := slices.Index(versions, eventstore.Exactly(mismatch.Have))
		if next <= i {
			return err
		}
		versions[i+1], versions[next] = versions[next], versions[i+1]
	}
	return err
}

// parseExpectedVersions parses the preconditions of a command request. It rejects a precondition that it cannot
// enforce, because the client relies on it.
func parseExpectedVersions(h http.Header, rule Precondition) (expectedVersions, error) {
	match, noneMatch, err := parseConditions(h)
	if err != nil {
		return nil, err
	}
	never := expectedVersions{eventstore.Exactly(impossibleVersion)}
	switch {
	case !match.present && !noneMatch.present:
		if rule == Required {
			return nil, &Problem{Kind: kindPreconditionRequired, Field: "If-Match"}
		}
		return nil, nil
	case rule == Unversioned:
		field := "If-Match"
		if !match.present {
			field = "If-None-Match"
		}
		return nil, &Problem{
			Kind: kindPrecondition, Title: "The request cannot be made conditional", Field: field, Value: Shorten(h.Get(field)),
			Detail: "this endpoint does not change a single versioned resource", Remedy: "send it without " + field,
		}
	case noneMatch.present && !noneMatch.any:
		return nil, &Problem{
			Kind: kindSyntax, Field: "If-None-Match", Value: Shorten(h.Get("If-None-Match")),
			Detail: "writes support only the value * in If-None-Match", Remedy: "send If-None-Match: * to create, or If-Match with an ETag",
		}
	case noneMatch.present && match.present:
		return never, nil // the two headers contradict each other
	case noneMatch.present:
		return expectedVersions{eventstore.NoStream}, nil
	case match.any:
		return expectedVersions{eventstore.StreamExists}, nil
	}
	var out expectedVersions
	for _, t := range match.tags {
		if v, ok := t.version(); ok {
			out = append(out, eventstore.Exactly(v))
		}
	}
	if len(out) == 0 {
		return never, nil
	}
	return out, nil
}

// writeConditional evaluates the preconditions of a read (RFC 9110, section 13.2.2), and calls write if they pass.
func writeConditional(w http.ResponseWriter, match, noneMatch tagList, tag string, write func() error) error {
	if tag != "" {
		w.Header().Set("ETag", tag)
		w.Header().Set("Cache-Control", "private, no-cache")
	}
	switch {
	case match.present && !match.matches(tag, false):
		return &Problem{Kind: kindPrecondition, Field: "If-Match", Remedy: "send the request without If-Match"}
	case noneMatch.present && noneMatch.matches(tag, true):
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	return write()
}
