package findingstore

import (
	"context"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/privileges"
)

// The codes of the findings that a role has more or fewer privileges than Daybook states.
const (
	PrivilegeExcess  = "privilege-excess"
	privilegeMissing = "privilege-missing"
)

// CheckPrivileges reports the roles whose privileges on the store differ from those that Daybook states.
func CheckPrivileges(ctx context.Context, db pgsql.DB, schema string) (found []finding.Finding, _ error) {
	differences, err := privileges.Differences(ctx, db, schema)
	for _, d := range differences {
		found = append(found, privilegeFinding(d))
	}
	return found, err
}

func privilegeFinding(d privileges.Difference) finding.Finding {
	objects := d.Objects[0]
	if len(d.Objects) > 1 {
		objects = fmt.Sprintf("%s and %d more", objects, len(d.Objects)-1)
	}
	f := finding.Finding{Code: PrivilegeExcess, Subject: d.Role, Incident: d.Excess, Remedy: "run `daybook migrate` as the owner"}
	switch {
	case !d.Excess:
		f.Code = privilegeMissing
		f.Cause = fmt.Sprintf("%s has lost its privileges on %s", d.Role, objects)
	case d.Correctable:
		f.Cause = fmt.Sprintf("every database role may execute functions that change the store: %s", objects)
	default:
		f.Cause = fmt.Sprintf("the role %s may not write the store's tables, but may execute functions that change them: %s", d.Role, objects)
		f.Remedy = fmt.Sprintf("as the owner, run REVOKE EXECUTE ON FUNCTION %s FROM %s", strings.Join(d.Objects, ", "), d.Role)
	}
	return f
}

// withCurrentPrivileges replaces the recorded findings about privileges with the present state, so that they appear
// before a program has run on a restored database, and disappear at once after a correction.
func withCurrentPrivileges(ctx context.Context, db pgsql.DB, schema string, list []Stored) ([]Stored, error) {
	current, err := CheckPrivileges(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	isOfPrivileges := func(code string) bool { return code == PrivilegeExcess || code == privilegeMissing }
	return withCurrent(list, isOfPrivileges, current, "the database"), nil
}
