/** The client of the Palisade lock service. Start with {@link palisade.Palisade}. */
package palisade;
