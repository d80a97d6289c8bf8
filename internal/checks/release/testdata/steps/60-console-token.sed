# Changelog: Pass a secret token as its second argument
s/console\.Loopback\((console\.User\{[^}]*\})\)/console.Loopback(\1, os.Getenv("CONSOLE_TOKEN"))/
