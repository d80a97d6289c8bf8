package tenantsql

// HasIDSQL is true if a stored partition key of a tenant is in the array ids, with or without its category. It can use
// no index.
func HasIDSQL(tenant, stored, ids string) string {
	return `(SELECT typed.key = ANY (` + ids + `) OR substr(typed.key, strpos(typed.key, '-') + 1) = ANY (` + ids + `)
             FROM (SELECT ` + TrimKeySQL(tenant, stored) + ` OFFSET 0) typed(key))`
}
