// This file classifies SQL texts, so that a wrapped pool knows where transactions begin and end. clients/statements.json has the cases.

package palisade

import (
	"regexp"
	"strings"
)

type statementKind string

const (
	beginKind     statementKind = "begin"
	endKind       statementKind = "end"
	chainKind     statementKind = "chain"
	undoKind      statementKind = "undo"
	savepointKind statementKind = "savepoint"
	settingKind   statementKind = "setting"
	workKind      statementKind = "work"
	refusedKind   statementKind = "refused"
)

var (
	dollarQuote = regexp.MustCompile(`^\$([A-Za-z_[:^ascii:]][\w[:^ascii:]]*)?\$`)
	// A string of PostgreSQL continues after a line break, with the escapes of its first part.
	continuation = regexp.MustCompile(`^[ \t\f]*(--[^\n\r]*)?[\n\r](\s|--[^\n\r]*[\n\r])*'`)
	// These pragmas change only the connection, and some of them do nothing inside a transaction.
	connectionPragmas = strings.Fields(`FOREIGN_KEYS BUSY_TIMEOUT CACHE_SIZE SYNCHRONOUS JOURNAL_MODE TEMP_STORE MMAP_SIZE QUERY_ONLY
		RECURSIVE_TRIGGERS CASE_SENSITIVE_LIKE READ_UNCOMMITTED`)
	// In MySQL, most other statements commit implicitly.
	mysqlWork = strings.Fields("SELECT INSERT UPDATE DELETE REPLACE WITH VALUES TABLE DO EXPLAIN DESCRIBE DESC (")
)

// classify returns the kind of a text. The server's settings decide in which quotes a backslash escapes, so this tries each way.
func (s store) classify(text string) statementKind {
	kind := s.classifyWith(text, "")
	if s == sqlite || !strings.Contains(text, `\`) {
		return kind
	}
	ways := []string{`'`}
	if s == mysql {
		ways = append(ways, `'"`)
	}
	for _, escaping := range ways {
		if other := s.classifyWith(text, escaping); other != kind {
			kind = combine(kind, other)
		}
	}
	return kind
}

func (s store) classifyWith(text, escaping string) statementKind {
	statements := (&lexer{store: s, rest: text, escaping: escaping}).statements()
	if len(statements) == 0 {
		return settingKind
	}
	kind := s.kindOf(statements[0])
	for _, statement := range statements[1:] {
		kind = combine(kind, s.kindOf(statement))
	}
	return kind
}

func combine(a, b statementKind) statementKind {
	if (a == workKind || a == settingKind) && (b == workKind || b == settingKind) {
		return workKind
	}
	return refusedKind
}

// tokens are the words of one statement in upper case, and its other characters one by one. A string is one quote.
type tokens []string

func (t tokens) beginsWith(words ...string) bool {
	return len(t) >= len(words) && areEqual(t[:len(words)], words)
}

func (s store) kindOf(t tokens) statementKind {
	switch {
	case contains(t, executableComment), t.beginsWith("PREPARE", "TRANSACTION"):
		return refusedKind
	case t[0] == "BEGIN" && (s != mysql || len(t) == 1 || areEqual(t[1:], []string{"WORK"})), t.beginsWith("START", "TRANSACTION"):
		return beginKind
	case t[0] == "COMMIT", t[0] == "ROLLBACK", s != mysql && (t[0] == "END" || t[0] == "ABORT"):
		return kindOfEnd(t)
	case t[0] == "SAVEPOINT", t[0] == "RELEASE":
		return savepointKind
	case s == mysql:
		return kindInMySQL(t)
	case s == postgres && (t[0] == "SET" || t[0] == "SHOW" || t[0] == "RESET"):
		return settingKind
	case s == sqlite && t[0] == "PRAGMA" && len(t) > 1 && contains(connectionPragmas, t[1]):
		return settingKind
	}
	return workKind
}

func kindOfEnd(t tokens) statementKind {
	switch {
	case contains(t, "TO"):
		return undoKind
	case contains(t, "PREPARED"):
		return refusedKind
	case strings.Contains(strings.Join(t, " "), "AND CHAIN"):
		return chainKind
	}
	return endKind
}

func kindInMySQL(t tokens) statementKind {
	isSetting := t[0] == "SET" || t[0] == "SHOW"
	switch {
	case t[0] == "SET" && (contains(t, "AUTOCOMMIT") || contains(t, "PASSWORD")):
		return refusedKind
	case t.beginsWith("SET", "STATEMENT"), t.beginsWith("SET", "DEFAULT", "ROLE"):
		return refusedKind
	case isSetting && !contains(t, "("):
		return settingKind
	case isSetting, contains(mysqlWork, t[0]), t.beginsWith("LOAD", "DATA"), t.beginsWith("LOAD", "XML"):
		return workKind
	case t.beginsWith("CREATE", "TEMPORARY", "TABLE"), t.beginsWith("DROP", "TEMPORARY", "TABLE"):
		return workKind
	}
	return refusedKind
}

// isCommit reports whether a text of the kind end or chain commits.
func (s store) isCommit(text string) bool {
	first := (&lexer{store: s, rest: text}).statements()[0][0]
	return first == "COMMIT" || first == "END"
}

// executableComment is the token for a comment whose content MySQL runs.
const executableComment = "/*!"

type lexer struct {
	store store
	rest  string
	// escaping has the quotes in which a backslash escapes the next character.
	escaping string
}

// statements returns the statements that aren't empty.
func (l *lexer) statements() (found []tokens) {
	var current tokens
	for l.rest != "" {
		token := l.next()
		if token != "" && token != ";" {
			current = append(current, token)
		}
		if (token == ";" || l.rest == "") && current != nil {
			found = append(found, current)
			current = nil
		}
	}
	return found
}

// next returns the next token, or "" for space and comments.
func (l *lexer) next() string {
	switch first := l.rest[0]; {
	case first <= ' ':
		l.take(1)
	case l.store == sqlite && l.isAt("\ufeff"):
		l.take(len("\ufeff"))
	case l.isAtLineComment():
		l.skipLine()
	case l.store == mysql && (l.isAt("/*!") || l.isAt("/*M!")):
		l.take(2)
		return executableComment
	case l.isAt("/*"):
		l.skipComment()
	case l.store == postgres && (l.isAt("E'") || l.isAt("e'")):
		l.take(1)
		return l.quoted(true)
	case first == '\'', first == '"', first == '`' && l.store != postgres:
		return l.quoted(strings.IndexByte(l.escaping, first) >= 0)
	case first == '[' && l.store == sqlite:
		_, l.rest, _ = strings.Cut(l.rest, "]")
		return "'"
	case first == '$' && l.store == postgres && dollarQuote.MatchString(l.rest):
		tag := l.take(len(dollarQuote.FindString(l.rest)))
		_, l.rest, _ = strings.Cut(l.rest, tag)
		return "'"
	case isLetter(first):
		return l.word()
	default:
		return l.take(1)
	}
	return ""
}

func (l *lexer) isAt(prefix string) bool { return strings.HasPrefix(l.rest, prefix) }

// take removes up to count bytes, and returns them.
func (l *lexer) take(count int) string {
	if count > len(l.rest) {
		count = len(l.rest)
	}
	taken := l.rest[:count]
	l.rest = l.rest[count:]
	return taken
}

func (l *lexer) isAtLineComment() bool {
	if l.store != mysql {
		return l.isAt("--")
	}
	return l.isAt("#") || l.isAt("--") && (len(l.rest) == 2 || l.rest[2] <= ' ' || l.rest[2] == 0x7f)
}

func (l *lexer) skipLine() {
	for l.rest != "" && !l.isAt("\n") && !(l.store == postgres && l.isAt("\r")) {
		l.take(1)
	}
}

func (l *lexer) skipComment() {
	l.take(2)
	for depth := 1; depth > 0 && l.rest != ""; l.take(1) {
		if l.isAt("*/") {
			depth--
			l.take(1)
		} else if l.store == postgres && l.isAt("/*") {
			depth++
			l.take(1)
		}
	}
}

// quoted skips a string or a quoted name. It keeps the name autocommit, which MySQL also accepts in quotes.
func (l *lexer) quoted(hasEscapes bool) string {
	mark := l.take(1)
	if mark != "'" && strings.EqualFold(l.peek(len("autocommit")+1), "autocommit"+mark) {
		l.take(len("autocommit") + 1)
		return "AUTOCOMMIT"
	}
	for l.rest != "" {
		switch character := l.take(1); {
		case character == `\` && hasEscapes, character == mark && l.isAt(mark):
			l.take(1)
		case character == mark && hasEscapes && l.store == postgres && continuation.MatchString(l.rest):
			l.take(len(continuation.FindString(l.rest)))
		case character == mark:
			return "'"
		}
	}
	return "'"
}

func (l lexer) peek(count int) string { return l.take(count) }

func (l *lexer) word() string {
	end := 1
	for end < len(l.rest) && (isLetter(l.rest[end]) || strings.IndexByte("$0123456789", l.rest[end]) >= 0) {
		end++
	}
	return strings.ToUpper(l.take(end))
}

func isLetter(c byte) bool {
	return c == '_' || c >= 0x80 || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}
