// Package procedures follows the procedures in docs/operations, with the commands that those pages print. The tests start
// their own servers on 127.0.0.1, of the installed version of PostgreSQL and of version 18.
package procedures
