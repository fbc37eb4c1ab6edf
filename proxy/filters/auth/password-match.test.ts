import { hashSync } from "bcryptjs";
import { expect, test, vi } from "vitest";
import { passwordLines } from "#model/settings/password-lines.ts";
import { matchesHash } from "./password-match.ts";

vi.mock("bcryptjs", { spy: true });

test("a mismatch with a cheap hash is padded to the rounds of the failure cost, and a match is not", () => {
  const job = { hash: hashSync("right", 4), failureCost: 7 };
  const { mock } = vi.mocked(hashSync).mockClear();
  expect(matchesHash({ ...job, password: "right" })).toBe(true);
  expect(mock.calls).toEqual([]);
  expect(matchesHash({ ...job, password: "wrong" })).toBe(false);
  const padding = vi.mocked(hashSync).mock.calls.map(([, cost]) => 2 ** Number(cost));
  expect(padding.reduce((sum, rounds) => sum + rounds, 2 ** 4)).toBe(2 ** 7);
});

const LONG = "pässword ".repeat(9);

// The crypt hashes are the output of `openssl passwd`.
test.each([
  ["secret", "$apr1$aB.9/xyz$WJJWjNglM9ZDhPuns7DPS1"],
  [LONG, "$apr1$aB.9/xyz$H0fqrmCDpGwbuUxOEaTsF0"],
  ["secret", "$1$abc$iCQ2D3nhptRYi27fDYv2s1"],
  [LONG, "$1$abc$JU88ulo3W/iZ9nQGigz/c."],
  ["secret", "$5$saltsalt$0IyaXrmV7.sGNS6tirgqHLqX/G.FBvgkYA.lpPdS5sA"],
  [LONG, "$5$saltsalt$JczExrHO.Pd1h3vhhrKkl3Nw1LXU35dGgjYt/59Ujb/"],
  [
    "secret",
    "$6$rounds=1000$0123456789abcdef$mcCDk6dNL5N0ijt8G9cMeU.2SLHUPRvQks/S0b3xWPKwxC/ouwbeCpt1WQloVhjazWF95X44lzjAj904IpNm1/",
  ],
  [
    LONG,
    "$6$rounds=1000$0123456789abcdef$kz34pSMUREJjRW6biqAoe/gvQuM9cWXcvuQCnLdAKmOVz7QSOCha.BYMkHHSvNyTtaALj3iO/W7XnLDu5beJT0",
  ],
  ["secret", "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="],
  ["secret", "{SSHA}gVK8WC9YyFT1gMsQHTGCgT3sSv5zYWx0"],
])("only the password %s matches the hash %s", (right, hash) => {
  expect(passwordLines.read(`ada:${hash}`)).toEqual([`ada:${hash}`]);
  const results = [right, `${right}x`, ""].map((password) =>
    matchesHash({ password, hash, failureCost: 0 }),
  );
  expect(results).toEqual([true, false, false]);
});
