//! The routes for authentication, roles, users and tokens.

use coracle_api::Code::{
    AlreadyExists, LastAdmin, NotImplemented, RevisionMismatch, RoleNotFound, TokenNotFound, UserNotFound,
};
use coracle_api::auth::{
    Check, DryRun, Init, LoggedIn, Login, LoginInfo, MeV2 as Me, OwnTokenConfig, PasswordChange, RoleConfig,
    RoleDeleted, RoleV2 as Role, Rotation, Status, TokenConfig, TokenV2 as Token, User, UserConfig,
};
use coracle_api::{Deleted, Page};
use coracle_store::access;

use crate::auth::{self, inspect, kept, own};
use crate::routes::endpoint::{Endpoint, Family, delete, get, post, put};
use crate::routes::params::{self, Param};

const REPLACE: Param = Param::flag("replace").says(
    "Revoke an existing token with this name. Without this parameter, the request fails if one exists.",
);
const QUESTION: &[Param] = &[
    Param::text("subject")
        .says("Whose permissions to check: `role:NAME`, `user:NAME` or `token:NAME`.")
        .example("role:team-a")
        .required(),
    Param::text("rule")
        .says("The permission to check, written as a rule.")
        .example("write locks/deploy")
        .required(),
];
const CONDITIONS: &[Param] = &[params::IF_MATCH, params::IF_ABSENT];

pub fn family() -> Family {
    Family { name: "Access", says: "Authentication and permissions: roles, users and tokens.", rows: rows() }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/auth/me", own::me).says("Get the caller's identity and permissions.").reads().answers::<Me>(200),
        post("/v1/auth/login", own::login).says("Log in with a password to get an access token.")
            .json_required::<Login>().sample(own::LOGIN).answers::<LoggedIn>(200).problems(&[NotImplemented]),
        post("/v1/auth/logout", own::logout).says("Log out by revoking the login's token.").changes().answers::<Deleted>(200),
        put("/v1/auth/password", own::password).says("Change the caller's password and revoke its logins.")
            .json_required::<PasswordChange>().sample(own::PASSWORD).answers::<User>(200),
        post("/v1/auth/rotate", own::rotate).says("Replace the secret of the request's token.")
            .more("The token keeps its name, roles and sessions. Its lifetime restarts only if the caller has the rule `write own-token`.")
            .json::<Rotation>().sample(own::ROTATION).changes().answers::<Token>(200).problems(&[AlreadyExists, TokenNotFound, NotImplemented]),
        get("/v1/auth/own-tokens", own::tokens).says("List the tokens that the calling user created for itself.").reads().answers::<Page<Token>>(200),
        put("/v1/auth/own-tokens/{name}", own::new_token).says("Create a token for the calling user.")
            .more("The request must use the user's password or a login. The token is named `USER.NAME`, and a password change revokes it.")
            .json::<OwnTokenConfig>().sample(own::OWN_TOKEN).changes().answers::<Token>(201).problems(&[AlreadyExists, TokenNotFound, NotImplemented]),
        delete("/v1/auth/own-tokens/{name}", own::revoke_token).says("Revoke a token that the calling user created for itself.")
            .changes().answers::<Deleted>(200).problems(&[TokenNotFound, NotImplemented]),
        get("/v1/auth/check", inspect::check).says("Check whether a role, user or token has a permission.")
            .takes(QUESTION).reads().answers::<Check>(200).problems(&[RoleNotFound, UserNotFound, TokenNotFound]),
        get("/v1/auth/dry-run", inspect::dry_run).says("List the clients that this node would have rejected with authentication enabled.")
            .reads().answers::<DryRun>(200),
        get("/v1/auth/status", auth::status).says("Check whether authentication is enabled (`closed`).").reads().answers::<Status>(200),
        put("/v1/auth/status", auth::set_status).says("Enable or disable authentication.")
            .json_required::<Status>().sample(r#"{"closed":false}"#).changes().answers::<Status>(200).problems(&[LastAdmin, NotImplemented]),
        post("/v1/auth/init", auth::init).says("Enable authentication and create the first admin token.")
            .more("The role and the token are both named `admin`, and replace any existing ones with that name.")
            .json_required::<Init>().changes().answers::<Token>(201).problems(&[AlreadyExists, NotImplemented]),
        get("/v1/auth/roles", kept::list::<access::Role>).says("List roles.").pages().reads().answers::<Page<Role>>(200),
        get("/v1/auth/roles/{name}", kept::show::<access::Role>).says("Get a role.").reads().answers::<Role>(200).problems(&[RoleNotFound]),
        put("/v1/auth/roles/{name}", auth::set_role).says("Create a role, or replace its rules and limits.")
            .takes(CONDITIONS).json_required::<RoleConfig>().sample(auth::ROLE).changes().answers::<Role>(200).answers::<Role>(201)
            .problems(&[AlreadyExists, RoleNotFound, RevisionMismatch, LastAdmin, NotImplemented]),
        delete("/v1/auth/roles/{name}", auth::remove_role).says("Delete a role and remove it from all users and tokens.")
            .changes().answers::<RoleDeleted>(200).problems(&[RoleNotFound, LastAdmin, NotImplemented]),
        get("/v1/auth/users", kept::list::<access::User>).says("List users.").pages().reads().answers::<Page<User>>(200),
        get("/v1/auth/users/{name}", kept::show::<access::User>).says("Get a user.").reads().answers::<User>(200).problems(&[UserNotFound]),
        get("/v1/auth/users/{name}/logins", inspect::logins).says("List a user's logins.").reads().answers::<Page<LoginInfo>>(200).problems(&[UserNotFound]),
        put("/v1/auth/users/{name}", auth::set_user).says("Create a user, or change its roles or password.")
            .takes(CONDITIONS).json::<UserConfig>().changes().answers::<User>(200).answers::<User>(201)
            .problems(&[AlreadyExists, UserNotFound, RoleNotFound, RevisionMismatch, LastAdmin, NotImplemented]),
        delete("/v1/auth/users/{name}", kept::remove::<access::User>).says("Delete a user and its tokens.")
            .changes().answers::<Deleted>(200).problems(&[UserNotFound, LastAdmin, NotImplemented]),
        get("/v1/auth/tokens", kept::list::<access::Token>).says("List tokens.").pages().reads().answers::<Page<Token>>(200),
        get("/v1/auth/tokens/{name}", kept::show::<access::Token>).says("Get a token, without its secret.")
            .reads().answers::<Token>(200).problems(&[TokenNotFound]),
        put("/v1/auth/tokens/{name}", auth::new_token).says("Create a token. Only this response contains its secret.")
            .takes(&[REPLACE]).json_required::<TokenConfig>().sample(r#"{"roles":["readers"],"ttl":"30d"}"#).changes().answers::<Token>(201)
            .problems(&[AlreadyExists, UserNotFound, RoleNotFound, TokenNotFound, LastAdmin, NotImplemented]),
        delete("/v1/auth/tokens/{name}", kept::remove::<access::Token>).says("Revoke a token.")
            .changes().answers::<Deleted>(200).problems(&[TokenNotFound, LastAdmin, NotImplemented]),
    ]
}
