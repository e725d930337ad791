// Shows lock names so that two different ones never look equal. The program has the same rules in `display/names.rs`.

/** Cyrillic and Greek letters that look like Latin ones. */
const LOOK_LATIN = 'аеорсухіјѕԁԛԝһАВЕКМНОРСТУХІЈЅοινΑΒΕΖΗΙΚΜΝΟΡΤΥΧ';

const isAscii = (text) => /^[ -~]*$/.test(text);
const hasTwin = (word) => !isAscii(word) && [...word].every((letter) => isAscii(letter) || LOOK_LATIN.includes(letter));

function escaped(letter) {
  if (isAscii(letter)) return `\\${letter}`;
  const code = letter.codePointAt(0).toString(16);
  return code.length > 4 ? `\\U${code.padStart(8, '0')}` : `\\u${code.padStart(4, '0')}`;
}

/** Returns the name as it is, or else in quotes, as a shell such as bash reads it. */
export function shown(name) {
  const isPlain = name.trim() === name && !/^['$]| {2}/.test(name) && name.normalize('NFKC') === name;
  if (isPlain && !name.split(/\P{Alphabetic}/u).some(hasTwin)) return name;
  if (isAscii(name) && !/'| {2}/.test(name)) return `'${name}'`;
  return `$'${name.replace(/['\\]|[^ -~]/gu, escaped).replaceAll('  ', ' \\x20')}'`;
}
