# Changelog: Add `CompatibleWith: 1`
s/(Name: "(balance|entries)", Version: 2,)/\1 CompatibleWith: 1,/
s/^\+\tVersion: 2,$/& CompatibleWith: 1,/
s/^\tentries\.Version = 1$/\tentries.Version, entries.CompatibleWith = 1, 0/
