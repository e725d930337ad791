// Shows users' text so that two different names never look equal. The program has the same rules in `display/names.rs`.

/** Cyrillic and Greek letters that look like Latin ones. */
const LOOK_LATIN = 'аеорсухіјѕԁԛԝһАВЕКМНОРСТУХІЈЅοινΑΒΕΖΗΙΚΜΝΟΡΤΥΧ';

/** Names can't contain these characters, but keys and metadata can. They are invisible, or reorder the text. */
const INVISIBLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;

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
  if (isPlain && !INVISIBLE.test(name) && !name.split(/\P{Alphabetic}/u).some(hasTwin)) return name;
  if (isAscii(name) && !/'| {2}/.test(name)) return `'${name}'`;
  return `$'${name.replace(/['\\]|[^ -~]/gu, escaped).replaceAll('  ', ' \\x20')}'`;
}
