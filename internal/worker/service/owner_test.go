package service_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestOwnerNamesAreUnique(t *testing.T) {
	t.Parallel()
	form := regexp.MustCompile(`^[^/]+/` + strconv.Itoa(os.Getpid()) + `/[0-9a-f]{14}$`)
	one, other := service.OwnerName(), service.OwnerName()
	if !form.MatchString(one) || one == other {
		t.Errorf("got %q and %q, want two different names of the form host/pid/random", one, other)
	}
}

func TestSchemaRecognizesOnlyOlderOwners(t *testing.T) {
	t.Parallel()
	const dir = "../../../eventstore/postgres/schema/"
	functions, err := filepath.Glob(dir + "functions/*.sql")
	if err != nil {
		t.Fatal(err)
	}
	current := service.OwnerName()
	older := current[:len(current)-service.OwnerDigits+service.OlderOwnerDigits]
	condition := regexp.MustCompile(`owner ~ '([^']+)'`)
	var found int
	for _, file := range append(functions, dir+"tables.sql") {
		sql, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range condition.FindAllStringSubmatch(string(sql), -1) {
			found++
			isOlder := regexp.MustCompile(match[1]).MatchString
			if !isOlder(older) || isOlder(current) || isOlder(current+"#1") {
				t.Errorf("%s: %s must match %q, but not %q", file, match[0], older, current)
			}
		}
	}
	if found == 0 {
		t.Error("the schema has no condition on the names of owners: remove OlderOwnerDigits")
	}
}
