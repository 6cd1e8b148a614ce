// Asks for a token when the gateway has denied the stream.
/** @import {ApiError} from "./api.js" */
import {$, select, setText} from "./dom.js";
import {showPageState} from "./headline.js";

export const isSignInShown = () => !$("#login").hidden;

/**
 * Shows the form in place of the page's content, and calls `onToken` once the user has entered a token.
 * @param {ApiError} error @param {() => void} onToken
 */
export function showSignIn(error, onToken) {
  const input = select("#token", HTMLInputElement), isDenied = sessionStorage.getItem("token") || error.status === 403;
  sessionStorage.removeItem("token");
  if (isSignInShown()) return;
  setText($("#login-error"), isDenied ? `Access denied: ${error.failure.message}.`
    : "Enter a token, or install a client certificate in your browser.");
  showPageState("?", "Authentication required", "", "");
  document.title = "raftd";
  for (const id of ["#content", "#summary", "#findings"]) $(id).hidden = true;
  $("#login").hidden = false;
  input.focus();

  $("#login").onsubmit = (event) => {
    event.preventDefault();
    const token = input.value.trim();
    input.value = "";
    if (!/^\w{1,100}$/.test(token))
      return setText($("#login-error"), "Invalid token: expected only letters, digits and underscores.");

    sessionStorage.setItem("token", token);
    $("#login").hidden = true;
    onToken();
  };
}
